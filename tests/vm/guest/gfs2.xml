<configuration>
  <crm_config>
    <cluster_property_set id="options">
      <nvpair id="no-quorum-policy" name="no-quorum-policy" value="freeze"/>
      <nvpair id="stonith-action" name="stonith-action" value="off"/>
      <nvpair id="stonith-timeout" name="stonith-timeout" value="180s"/>
    </cluster_property_set>
  </crm_config>
  <resources>
    <primitive id="power" class="stonith" type="fence_guest">
      <instance_attributes id="power-parameters">
        <nvpair id="power-hosts" name="pcmk_host_list" value="n1 n2 n3"/>
        <nvpair id="power-reboot" name="pcmk_reboot_action" value="off"/>
      </instance_attributes>
    </primitive>
    <clone id="storage">
      <meta_attributes id="storage-meta">
        <nvpair id="storage-interleave" name="interleave" value="true"/>
      </meta_attributes>
      <group id="dlm-and-fs">
        <primitive id="dlm" class="ocf" provider="pacemaker" type="controld">
          <operations><op id="dlm-monitor" name="monitor" interval="60s"/></operations>
        </primitive>
        <primitive id="fs" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="fs-parameters">
            <nvpair id="fs-device" name="device" value="/dev/vdd"/>
            <nvpair id="fs-directory" name="directory" value="/mnt"/>
            <nvpair id="fs-type" name="fstype" value="gfs2"/>
          </instance_attributes>
          <operations><op id="fs-monitor" name="monitor" interval="60s"/></operations>
        </primitive>
      </group>
    </clone>
  </resources>
  <op_defaults>
    <meta_attributes id="operations">
      <nvpair id="timeout" name="timeout" value="300s"/>
    </meta_attributes>
  </op_defaults>
</configuration>
