# Sets up a cluster on the hosts in the lockfs group, which must have the package installed. The
# playbook is idempotent. Rerun it to add hosts or change settings; programs keep their locks.
#
#   lockfs keygen lockfs.secret     # once, in this directory
#   ansible-playbook --inventory INVENTORY lockfs.yml
#
# Each host uses the address of its default route. To use a different one, set lockfs_address for
# each host in the inventory.
- name: Set up lockfs
  hosts: lockfs
  become: true
  tasks:
    - name: Choose the address
      ansible.builtin.set_fact:
        lockfs_address: "{{ lockfs_address | default(ansible_facts.default_ipv4.address) }}"

    - name: Install the secret
      ansible.builtin.copy:
        src: lockfs.secret
        dest: /etc/lockfs/lockfs.secret
        mode: "0600"
      diff: false
      register: secret

    - name: Write the settings
      ansible.builtin.copy:
        dest: /etc/lockfs/lockfs.toml
        mode: "0644"
        content: |
          bind = "{{ lockfs_address }}"
          join = {{ groups.lockfs | map('extract', hostvars, 'lockfs_address') | list | to_json }}
          secret-file = "/etc/lockfs/lockfs.secret"
          session-ttl = "{{ lockfs_session_ttl | default('10s') }}"
      register: settings

    # The service is not ready before the cluster exists, so this task must not wait for it.
    - name: Start the daemon
      ansible.builtin.systemd:
        name: lockfs
        enabled: true
        state: started
        no_block: true
      register: service

    # systemctl reload would block while the daemon waits for its cluster, and then have no effect.
    - name: Reload a daemon that was running with other settings
      ansible.builtin.command: lockfs reload
      when: (secret is changed or settings is changed) and service.status.MainPID != "0"
      throttle: 1

    - name: Create the cluster, or join it
      ansible.builtin.command: lockfs init
      register: init
      changed_when: "'nothing changed' not in init.stdout"

    - name: Wait until locks are available
      ansible.builtin.command: lockfs ready
      register: ready
      until: ready.rc == 0
      retries: 60
      delay: 1
      changed_when: false
