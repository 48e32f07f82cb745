<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Ringbeat</short>
  <description>Heartbeats and cluster messages between Ringbeat nodes, on the default ports of links 0 to 7, and on those of a trial beside Corosync.</description>
  <port protocol="udp" port="5405-5428"/>
</service>
