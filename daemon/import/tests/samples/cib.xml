<?xml version="1.0" encoding="UTF-8"?>
<cib validate-with="pacemaker-2.10" have-quorum="1" dc-uuid="1" epoch="40" num_updates="2" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="o1" name="dc-version" value="2.1.5"/>
        <nvpair id="o2" name="no-quorum-policy" value="freeze"/>
        <nvpair id="o3" name="stonith-timeout" value="2min"/>
        <nvpair id="o4" name="cluster-recheck-interval" value="60s"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="ash">
        <instance_attributes id="n1"><nvpair id="n1a" name="rack" value="a"/></instance_attributes>
        <utilization id="n1u"><nvpair id="n1c" name="cpu" value="8"/></utilization>
      </node>
      <node id="2" uname="birch"/>
    </nodes>
    <resources>
      <template id="address" class="ocf" provider="heartbeat" type="IPaddr2">
        <instance_attributes id="t1">
          <nvpair id="t1a" name="cidr_netmask" value="24"/>
          <nvpair id="t1b" name="nic" value="eth0"/>
        </instance_attributes>
        <operations><op id="t2" name="monitor" interval="10s"/></operations>
      </template>
      <primitive id="power" class="stonith" type="fence_apc">
        <instance_attributes id="p1">
          <nvpair id="p1a" name="ip" value="192.0.2.9"/>
          <nvpair id="p1b" name="pcmk_host_map" value="ash:1;birch:2"/>
          <nvpair id="p1c" name="pcmk_delay_base" value="ash:5s"/>
        </instance_attributes>
        <operations><op id="p2" name="monitor" interval="1h"/></operations>
      </primitive>
      <group id="shop" description="Café front end">
        <primitive id="ip" template="address">
          <instance_attributes id="i1">
            <nvpair id="i1a" name="ip" value="192.0.2.100"/>
            <nvpair id="i1b" name="nic" value="bond0"/>
          </instance_attributes>
        </primitive>
        <primitive id="web" class="systemd" type="nginx">
          <meta_attributes id="w1"><nvpair id="w1a" name="migration-threshold" value="3"/></meta_attributes>
          <operations><op id="w2" name="monitor" interval="PT30S" start-delay="5s"/></operations>
        </primitive>
      </group>
      <master id="db-clone">
        <meta_attributes id="d1">
          <nvpair id="d1a" name="master-max" value="1"/>
          <nvpair id="d1b" name="notify" value="true"/>
        </meta_attributes>
        <primitive id="db" class="ocf" provider="heartbeat" type="pgsql">
          <instance_attributes id="d2"><nvpair id-ref="i1a" name="master_ip"/></instance_attributes>
          <operations>
            <op id="d3" name="monitor" interval="3" role="Master" timeout="90" on-fail="demote"/>
            <op id="d4" name="monitor" interval="4" role="Slave"/>
          </operations>
        </primitive>
      </master>
    </resources>
    <constraints>
      <rsc_colocation id="shop-with-db" rsc="shop" with-rsc="db-clone" with-rsc-role="Master" score="+INFINITY"/>
      <rsc_order id="db-then-shop">
        <resource_set id="s1" action="promote"><resource_ref id="db-clone"/></resource_set>
        <resource_set id="s2"><resource_ref id="address"/></resource_set>
      </rsc_order>
      <rsc_location id="db-in-rack-a" rsc="db-clone">
        <rule id="r1" role="Master" score="50" boolean-op="or">
          <expression id="r1a" attribute="rack" operation="eq" value="a"/>
          <date_expression id="r1b" operation="lt" end="2026-03-01 12:00:00 +02:00"/>
        </rule>
      </rsc_location>
      <rsc_location id="power-not-on-ash" rsc="power" node="ash" score="-INFINITY"/>
    </constraints>
    <fencing-topology><fencing-level id="l1" target-pattern="^b" index="1" devices="power"/></fencing-topology>
    <rsc_defaults>
      <meta_attributes id="rd1"><nvpair id="rd1a" name="resource-stickiness" value="100"/></meta_attributes>
      <meta_attributes id="rd2">
        <rule id="rd2r" score="0"><rsc_expression id="rd2e" class="systemd"/></rule>
        <nvpair id="rd2a" name="failure-timeout" value="10min"/>
      </meta_attributes>
    </rsc_defaults>
    <op_defaults>
      <meta_attributes id="od1"><nvpair id="od1a" name="timeout" value="40s"/></meta_attributes>
      <meta_attributes id="od2">
        <rule id="od2r" score="0">
          <rsc_expression id="od2e" type="pgsql"/>
          <op_expression id="od2o" name="stop"/>
        </rule>
        <nvpair id="od2a" name="timeout" value="5m"/>
      </meta_attributes>
    </op_defaults>
    <alerts>
      <alert id="mail" path="/usr/local/bin/mail-alert">
        <select><select_fencing/></select>
        <recipient id="ops" value="ops@example.org"/>
        <recipient id="pager" value="pager@example.org">
          <meta_attributes id="a1"><nvpair id="a1a" name="timeout" value="5s"/></meta_attributes>
        </recipient>
      </alert>
    </alerts>
  </configuration>
  <status>
    <node_state id="1" uname="ash" in_ccm="true" crmd="online" join="member" expected="member">
      <transient_attributes id="1">
        <instance_attributes id="status-1"><nvpair id="m1" name="master-db" value="10"/></instance_attributes>
      </transient_attributes>
      <lrm id="1"><lrm_resources>
        <lrm_resource id="power" class="stonith" type="fence_apc">
          <lrm_rsc_op id="a" operation="monitor" interval="0" call-id="1" rc-code="7" op-status="0" transition-key="1:1:7:x"/>
        </lrm_resource>
        <lrm_resource id="ip" class="ocf" provider="heartbeat" type="IPaddr2">
          <lrm_rsc_op id="b" operation="monitor" interval="0" call-id="2" rc-code="7" op-status="0" transition-key="2:1:7:x"/>
        </lrm_resource>
        <lrm_resource id="web" class="systemd" type="nginx">
          <lrm_rsc_op id="c" operation="stop" interval="0" call-id="3" rc-code="0" op-status="0" transition-key="3:1:0:x"/>
        </lrm_resource>
        <lrm_resource id="db" class="ocf" provider="heartbeat" type="pgsql">
          <lrm_rsc_op id="d" operation="monitor" interval="4000" call-id="5" rc-code="0" op-status="0" transition-key="5:1:0:x"/>
          <lrm_rsc_op id="e" operation="start" interval="0" call-id="4" rc-code="0" op-status="0" transition-key="4:1:0:x"/>
        </lrm_resource>
      </lrm_resources></lrm>
    </node_state>
    <node_state id="2" uname="birch" in_ccm="1767000000" crmd="1767000001" join="member" expected="member">
      <transient_attributes id="2">
        <instance_attributes id="status-2"><nvpair id="m2" name="master-db" value="1000"/></instance_attributes>
      </transient_attributes>
      <lrm id="2"><lrm_resources>
        <lrm_resource id="power" class="stonith" type="fence_apc">
          <lrm_rsc_op id="f" operation="start" interval="0" call-id="1" rc-code="0" op-status="0" transition-key="6:1:0:x"/>
        </lrm_resource>
        <lrm_resource id="ip" class="ocf" provider="heartbeat" type="IPaddr2">
          <lrm_rsc_op id="g" operation="start" interval="0" call-id="4" rc-code="0" op-status="0" transition-key="7:1:0:x"/>
          <lrm_rsc_op id="h" operation="monitor" interval="10000" call-id="5" rc-code="0" op-status="0" transition-key="8:1:0:x"/>
        </lrm_resource>
        <lrm_resource id="web" class="systemd" type="nginx">
          <lrm_rsc_op id="i" operation="start" interval="0" call-id="6" rc-code="0" op-status="0" transition-key="9:1:0:x"/>
          <lrm_rsc_op id="j" operation="monitor" interval="30000" call-id="7" rc-code="0" op-status="0" transition-key="10:1:0:x"/>
        </lrm_resource>
        <lrm_resource id="db:1" class="ocf" provider="heartbeat" type="pgsql">
          <lrm_rsc_op id="k" operation="promote" interval="0" call-id="2" rc-code="0" op-status="0" transition-key="11:1:0:x"/>
          <lrm_rsc_op id="l" operation="monitor" interval="3000" call-id="3" rc-code="8" op-status="0" transition-key="12:1:8:x"/>
        </lrm_resource>
      </lrm_resources></lrm>
    </node_state>
  </status>
</cib>
