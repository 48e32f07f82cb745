<?xml version="1.0"?>
<resource-agent name="mariadb" version="1.0">
  <version>1.1</version>
  <shortdesc lang="en">MariaDB with semi-synchronous replicas</shortdesc>
  <longdesc lang="en">
Runs MariaDB in a promotable clone with notifications. A commit waits for one replica, and only a server that has every
acknowledged commit is promoted.
  </longdesc>
  <parameters>
    <parameter name="replication_user" required="1">
      <shortdesc lang="en">An account with REPLICATION SLAVE and SLAVE MONITOR, for connections between the nodes</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="replication_passwd" required="1">
      <shortdesc lang="en">The password of that account</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="config">
      <shortdesc lang="en">An option file to read in place of the server's default files</shortdesc>
      <content type="string"/>
    </parameter>
    <parameter name="user">
      <shortdesc lang="en">The user that runs the server</shortdesc>
      <content type="string" default="mysql"/>
    </parameter>
    <parameter name="port">
      <shortdesc lang="en">The port on all nodes</shortdesc>
      <content type="integer" default="3306"/>
    </parameter>
    <parameter name="socket">
      <shortdesc lang="en">The local socket, on which root logs in without a password</shortdesc>
      <content type="string" default="/run/mysqld/mysqld.sock"/>
    </parameter>
    <parameter name="pid">
      <shortdesc lang="en">The server's PID file</shortdesc>
      <content type="string" default="/run/mysqld/mysqld.pid"/>
    </parameter>
    <parameter name="log">
      <shortdesc lang="en">The error log, relative to the data directory</shortdesc>
      <content type="string" default="error.log"/>
    </parameter>
    <parameter name="binary">
      <shortdesc lang="en">The server</shortdesc>
      <content type="string" default="mariadbd"/>
    </parameter>
    <parameter name="client_binary">
      <shortdesc lang="en">The client</shortdesc>
      <content type="string" default="mariadb"/>
    </parameter>
  </parameters>
  <actions>
    <action name="start" timeout="120s"/>
    <action name="stop" timeout="120s"/>
    <action name="promote" timeout="120s"/>
    <action name="demote" timeout="20s"/>
    <action name="notify" timeout="120s"/>
    <action name="monitor" role="Promoted" interval="1s" timeout="20s"/>
    <action name="monitor" role="Unpromoted" interval="2s" timeout="20s"/>
    <action name="validate-all" timeout="20s"/>
    <action name="meta-data" timeout="5s"/>
  </actions>
</resource-agent>
