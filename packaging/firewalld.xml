<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Ringbeat</short>
  <description>Heartbeats and cluster messages between Ringbeat nodes, on the default ports of links 0 to 7.</description>
  <port protocol="udp" port="5405-5412"/>
  <port protocol="udp" port="5421-5428"/>
</service>
