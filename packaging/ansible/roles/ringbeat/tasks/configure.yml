# The configuration can hold passwords, so these commands are not logged.

- name: Wait until the store accepts changes (see `ringbeat doctor` if this fails)
  ansible.builtin.command: ringbeat -o json config show
  register: ringbeat_store
  until: ringbeat_store.rc == 0 and (ringbeat_store.stdout | from_json).standing == 'settled'
  retries: 30
  delay: 2
  check_mode: false
  changed_when: false
  no_log: true

- name: Apply the cluster configuration
  ansible.builtin.command:
    cmd: >-
      ringbeat -o json config apply - --yes --reason Ansible
      {{ '--check' if ansible_check_mode else '--wait=' ~ ringbeat_apply_timeout }}
    stdin: "{{ ringbeat_configuration }}"
  register: ringbeat_apply
  check_mode: false
  changed_when:
    - ringbeat_apply.rc in [0, 5]
    - (ringbeat_apply.stdout | from_json)['changes' if ansible_check_mode else 'version'] is truthy
  failed_when: false
  no_log: true

- name: Report a configuration that failed
  ansible.builtin.fail:
    msg: >-
      {{ 'Not all resources have reached their state; see `ringbeat resources`.' if ringbeat_apply.rc == 5
         else ringbeat_apply.stderr or ((ringbeat_apply.stdout or '{}') | from_json).error.message
         | default('The configuration was refused; see `ringbeat config apply --check`.') }}
  when: ringbeat_apply.rc != 0
