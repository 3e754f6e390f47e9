# Sets up a cluster on the hosts in the lockfs group, which must have the package installed. The
# playbook is idempotent. Rerun it to add hosts or change settings; programs keep their locks. It
# also works with --limit, and while some hosts are down, but the first run must reach every host.
# Before that run, open TCP port 7420, and TCP and UDP port 7421, between all hosts.
#
#   lockfs keygen lockfs.secret     # once, in this directory; keep it out of version control
#   ansible-playbook --inventory INVENTORY lockfs.yml
#
# Optional variables, for a host or a group:
#
#   lockfs_address: 10.0.0.1        # default: the address of the default route
#   lockfs_transient: true          # a disposable worker, which never votes and is not in join
#   lockfs_settings:                # any other settings; see lockfs help settings
#     http: ["127.0.0.1:7422", "{{ ansible_facts.default_ipv4.address }}:7422"]
#     session-ttl: 30s
#
# The playbook marks its own lines in lockfs.toml, and keeps the settings that you add by hand.
- name: Set up lockfs
  hosts: lockfs
  become: true
  vars:
    permanent_hosts: >-
      {% set names = [] %}
      {%- for name in groups.lockfs if not hostvars[name].lockfs_transient | default(false) | bool -%}
      {% set _ = names.append(name) %}
      {%- endfor %}{{ names }}
    # A host that is down has no facts, so it is listed as the inventory has it.
    join_addresses: >-
      {% set addresses = [] %}
      {%- for name in permanent_hosts -%}
      {% set host = hostvars[name] %}
      {%- set _ = addresses.append(host.lockfs_address | default(host.ansible_facts.default_ipv4.address)
      | default(host.ansible_host) | default(name)) %}
      {%- endfor %}{{ addresses }}
    managed_settings: >-
      {{ {'bind': lockfs_address | default(ansible_facts.default_ipv4.address), 'join': join_addresses,
      'secret-file': '/etc/lockfs/lockfs.secret'}
      | combine({} if inventory_hostname in permanent_hosts else {'transient': true})
      | combine({'session-ttl': lockfs_session_ttl} if lockfs_session_ttl is defined else {})
      | combine(lockfs_settings | default({})) }}
    mark: "# set by Ansible"
    # Matches a marked line, or a managed setting, whose value may be a list of several lines.
    managed_lines: >-
      (?im)^.*{{ mark }}\s*$\n?|^[ \t]*"?({{ managed_settings | join('|') | replace('-', '[-_]') }})"?[ \t]*=[ \t]*(\[("[^"]*"|'[^']*'|#.*\n|[^]"'#])*\])?.*\n?
    previous_settings: "{{ previous.results[0].content | default('') | b64decode | regex_replace('^\ufeff', '') }}"
    other_lines: "{{ previous_settings | regex_replace(managed_lines, '') | trim }}"
    statuses: >-
      {{ groups.lockfs | map('extract', hostvars) | selectattr('lockfs_status', 'defined')
      | map(attribute='lockfs_status') | list }}
    clusters: "{{ statuses | map(attribute='cluster', default='') | select | unique | list }}"
    silent_hosts: >-
      {{ groups.lockfs | map('extract', hostvars) | rejectattr('lockfs_status', 'defined')
      | map(attribute='inventory_hostname') | list }}
  tasks:
    - name: Look up the addresses of hosts that --limit excludes
      ansible.builtin.setup:
        gather_subset: network
      loop: "{{ permanent_hosts | difference(ansible_play_hosts_all) }}"
      when: hostvars[item].lockfs_address is not defined
      delegate_to: "{{ item }}"
      delegate_facts: true
      run_once: true
      become: false
      ignore_unreachable: true
      ignore_errors: true

    - name: Read the previous settings and secret
      ansible.builtin.slurp:
        src: "{{ item }}"
      loop: [/etc/lockfs/lockfs.toml, /etc/lockfs/lockfs.secret]
      register: previous
      failed_when: false # a new host has no secret yet
      no_log: true

    - name: Configure the daemon
      block:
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
              {% for key, value in managed_settings.items() %}
              {{ key }} = {{ value | to_json(ensure_ascii=false) }} {{ mark }}
              {% endfor %}
              {{ other_lines }}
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

      # Otherwise the next restart would use the rejected files, and the next run would not reload.
      rescue:
        - name: Put the previous settings and secret back
          ansible.builtin.copy:
            dest: "{{ item.item }}"
            content: "{{ item.content | b64decode }}"
          loop: "{{ previous.results | selectattr('content', 'defined') }}"
          no_log: true

        - name: Report the failure
          ansible.builtin.fail:
            msg: "{{ ansible_failed_result.stderr | default(ansible_failed_result.msg) }}"

    # A daemon knows its cluster from its data directory, even if it cannot reach any other host.
    - name: Ask the daemon for its cluster
      ansible.builtin.command: lockfs status --json --config /etc/lockfs/lockfs.toml
      register: status
      until: status.rc == 0
      retries: 60
      delay: 1
      changed_when: false

    - name: Note the answer
      ansible.builtin.set_fact:
        lockfs_status: "{{ status.stdout | from_json }}"
      when: status is not skipped

    - name: Refuse hosts that are in different clusters
      ansible.builtin.fail:
        msg: >-
          The hosts are in different clusters ({{ clusters | join(', ') }}), which grant the same
          locks. Compare lockfs status on each, and move the stray hosts with lockfs join --reset.
      when: clusters | length > 1

    # lockfs init fails unless all hosts in join respond. A run that lacks some of them skips it, so
    # that the others can still join an existing cluster.
    - name: Create the cluster
      ansible.builtin.command: lockfs init
      when:
        - inventory_hostname in permanent_hosts[:1]
        - silent_hosts | length == 0
        - clusters | length == 0
      register: init
      changed_when: "'nothing changed' not in init.stdout"

    - name: Explain why no cluster was created
      ansible.builtin.debug:
        msg: >-
          This run has no answer from {{ silent_hosts | join(', ') }}, where a cluster may exist, so
          it only waits to join one. To create a cluster, run the playbook on all hosts.
      when:
        - silent_hosts | length > 0
        - clusters | length == 0
      run_once: true

    - name: Wait until locks are available
      ansible.builtin.command: lockfs ready
      register: ready
      until: ready.rc == 0
      retries: 60
      delay: 1
      changed_when: false
