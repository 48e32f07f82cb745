- name: Bring the cluster to its configured state
  # A failed upgrade must not go on to the next node.
  any_errors_fatal: true
  block:
    # With only some of the nodes, new machines would form a second cluster with the same resources.
    - name: Check the variables and the hosts
      ansible.builtin.assert:
        that:
          - ringbeat_cluster | length > 0
          - ringbeat_nodes | symmetric_difference(ansible_play_batch) | length == 0
        fail_msg: Set ringbeat_cluster, and run the play on exactly the hosts of ringbeat_nodes, without --limit or serial.
        quiet: true

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ ringbeat_package }}"
        dest: /var/cache/ringbeat{{ ringbeat_package | splitext | last }}
        mode: "0644"
      when: ringbeat_package | length > 0

    # Unlike `throttle`, a loop stops at the first node that fails.
    - name: Install on one node at a time
      ansible.builtin.include_tasks: install.yml
      loop: "{{ ringbeat_nodes }}"
      loop_control:
        loop_var: ringbeat_node

    - name: Form or extend the cluster
      ansible.builtin.import_tasks: cluster.yml

    - name: Apply the cluster configuration
      ansible.builtin.import_tasks: configure.yml
      when:
        - inventory_hostname == ringbeat_operator
        - ringbeat_configuration | length > 0
        # Otherwise a dry run has no cluster with these nodes to ask.
        - not ansible_check_mode or ringbeat_members | length == ringbeat_nodes | length
