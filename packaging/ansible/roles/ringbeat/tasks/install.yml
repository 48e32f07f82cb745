- name: Install or upgrade the package on {{ ringbeat_node }}
  ansible.builtin.script: >-
    install-package /var/cache/ringbeat{{ ringbeat_package | splitext | last | quote }}
    {{ 'degraded' if ringbeat_upgrade_degraded | bool else '' }}
  register: ringbeat_install
  changed_when: ringbeat_install.stdout_lines[-1:] == ['changed']
  when:
    - inventory_hostname == ringbeat_node
    - ringbeat_package | length > 0
    - not ansible_check_mode
