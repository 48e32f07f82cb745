<?xml version="1.0"?>
<resource-agent name="redis" version="1.0">
  <version>1.1</version>
  <shortdesc lang="en">Redis with replicas</shortdesc>
  <longdesc lang="en">
Runs Redis in a promotable clone with notifications. It promotes only a server that has every write that WAIT has confirmed.
  </longdesc>
  <parameters>
    <parameter name="config">
      <shortdesc lang="en">The server's configuration file</shortdesc>
      <content type="string" default="/etc/redis/redis.conf"/>
    </parameter>
    <parameter name="user">
      <shortdesc lang="en">The user that runs the server</shortdesc>
      <content type="string" default="redis"/>
    </parameter>
    <parameter name="port">
      <shortdesc lang="en">The port on all nodes, if it is not in the configuration file</shortdesc>
      <content type="integer"/>
    </parameter>
    <parameter name="password">
      <shortdesc lang="en">The password of all servers, if requirepass is not in the configuration file</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="appendfsync">
      <shortdesc lang="en">always, or everysec: faster, but a second failure can lose the last writes</shortdesc>
      <content type="string" default="always"/>
    </parameter>
    <parameter name="binary">
      <shortdesc lang="en">The server</shortdesc>
      <content type="string" default="redis-server"/>
    </parameter>
    <parameter name="client_binary">
      <shortdesc lang="en">The client</shortdesc>
      <content type="string" default="redis-cli"/>
    </parameter>
  </parameters>
  <actions>
    <action name="start" timeout="120s"/>
    <action name="stop" timeout="120s"/>
    <action name="promote" timeout="20s"/>
    <action name="demote" timeout="20s"/>
    <action name="notify" timeout="20s"/>
    <action name="monitor" role="Promoted" interval="1s" timeout="20s"/>
    <action name="monitor" role="Unpromoted" interval="2s" timeout="20s"/>
    <action name="validate-all" timeout="20s"/>
    <action name="meta-data" timeout="5s"/>
  </actions>
</resource-agent>
