- name: Read the host name and the daemon's status
  ansible.builtin.shell: uname -n; ringbeat -o json status
  register: ringbeat_survey
  check_mode: false
  changed_when: false
  # 2: no quorum. 3: no daemon. 127: not installed.
  failed_when: ringbeat_survey.rc not in [0, 2, 3] + ([127] if ansible_check_mode else [])

- name: Refuse a node of another cluster
  ansible.builtin.fail:
    msg: This node does not belong to the cluster {{ ringbeat_cluster }}; see `ringbeat status`.
  when:
    - ringbeat_survey.rc in [0, 2]
    - (ringbeat_survey.stdout_lines[1:] | join | from_json).cluster != ringbeat_cluster

- name: Choose the node that runs the commands
  vars:
    ringbeat_quorate: >-
      {{ ringbeat_nodes | map('extract', hostvars) | selectattr('ringbeat_survey.rc', 'eq', 0)
         | map(attribute='inventory_hostname') | list }}
  ansible.builtin.set_fact:
    ringbeat_members: "{{ ringbeat_quorate }}"
    ringbeat_operator: "{{ (ringbeat_quorate + ringbeat_nodes) | first }}"
    ringbeat_login: "{{ ringbeat_ssh_target or ringbeat_survey.stdout_lines[0] }}"

# The command completes an interrupted setup, and never overwrites a cluster.
- name: Form the cluster
  ansible.builtin.command:
    argv: >-
      {{ ['ringbeat', 'cluster', 'setup', '--yes', ringbeat_cluster]
         + ringbeat_nodes | map('extract', hostvars, 'ringbeat_login') | list + ringbeat_setup_options }}
  register: ringbeat_setup
  changed_when: true
  when: inventory_hostname == ringbeat_operator and ringbeat_members | length == 0

- name: Show the setup's advice, such as a timeout for virtual machines
  ansible.builtin.debug:
    msg: "{{ ringbeat_setup.stdout_lines + ringbeat_setup.stderr_lines }}"
  when: ringbeat_setup is changed and not ansible_check_mode

# The command refuses a node that is only down. Starting or replacing that one is the administrator's decision.
- name: Add the new nodes
  ansible.builtin.command:
    argv: "{{ ['ringbeat', 'cluster', 'add-node', '--yes', ringbeat_login] + ringbeat_add_node_options }}"
  delegate_to: "{{ ringbeat_operator }}"
  throttle: 1
  register: ringbeat_add
  until: "'is not settled' not in ringbeat_add.stderr | default('')"
  retries: 30
  delay: 2
  changed_when: true
  when: ringbeat_members | length > 0 and inventory_hostname not in ringbeat_members
