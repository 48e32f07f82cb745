- name: Run a Ringbeat cluster
  hosts: ringbeat
  become: true
  gather_facts: false
  roles:
    - ringbeat
