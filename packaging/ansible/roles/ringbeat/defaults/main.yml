# The name of the cluster. Required.
ringbeat_cluster: ""
# The inventory names of all nodes. A new cluster numbers them in this order. The role never removes a node.
ringbeat_nodes: "{{ groups['ringbeat'] }}"
# A .deb or an RPM on the control machine; may differ between hosts. Empty: Ringbeat is already installed.
ringbeat_package: ""
# Upgrade a node although a peer is down, or resources are changing.
ringbeat_upgrade_degraded: false
# HOST or USER@HOST, by which root on another node logs in to this one. Empty: the host name.
ringbeat_ssh_target: ""

# Options of `ringbeat cluster setup`, such as [--link, 10.77.0.0/24]. They do not change a running cluster.
ringbeat_setup_options: []
# Options of `ringbeat cluster add-node` for this host, such as [--witness].
ringbeat_add_node_options: []

# The text of the cluster configuration. It replaces all changes made with `ringbeat`, standby and bans included.
# Empty: the configuration is left alone.
ringbeat_configuration: ""
# How long resources may take to reach their configured state.
ringbeat_apply_timeout: 5m
