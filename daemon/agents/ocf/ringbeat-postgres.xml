<?xml version="1.0"?>
<resource-agent name="postgres" version="1.0">
  <version>1.1</version>
  <shortdesc lang="en">PostgreSQL with replicas</shortdesc>
  <longdesc lang="en">
The agent of the resource kind postgres, which also makes its clone and its floating IP. It creates or adopts a database, copies it to
the other nodes, and promotes only a server that has every acknowledged write.
  </longdesc>
  <parameters>
    <parameter name="address" required="1">
      <shortdesc lang="en">The floating IP of the primary, with its prefix</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="data">
      <shortdesc lang="en">The data directory, if it is not NAME/data in the user's home</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="port">
      <shortdesc lang="en">The port on all nodes</shortdesc>
      <content type="integer" default="5432"/>
    </parameter>
    <parameter name="user">
      <shortdesc lang="en">The user that runs the server</shortdesc>
      <content type="string" default="postgres"/>
    </parameter>
    <parameter name="bindir">
      <shortdesc lang="en">The directory of PostgreSQL's programs, if no package has installed them</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="config">
      <shortdesc lang="en">postgresql.conf, if it is neither in the data directory nor below /etc/postgresql</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="replication_network">
      <shortdesc lang="en">The network between the servers, if it is not the floating IP's</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="max_lag_bytes">
      <shortdesc lang="en">Commit asynchronously, and promote only a replica that lags by no more than this</shortdesc>
      <content type="integer"/>
    </parameter>
  </parameters>
  <actions>
    <action name="start" timeout="120s"/>
    <action name="stop" timeout="120s"/>
    <action name="promote" timeout="600s"/>
    <action name="demote" timeout="60s"/>
    <action name="notify" timeout="60s"/>
    <action name="monitor" role="Promoted" interval="1s" timeout="10s"/>
    <action name="monitor" role="Unpromoted" interval="1100ms" timeout="10s"/>
    <action name="validate-all" timeout="20s"/>
    <action name="meta-data" timeout="5s"/>
  </actions>
</resource-agent>
