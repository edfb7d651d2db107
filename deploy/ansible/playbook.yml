# Sets up Quintet on Debian or Ubuntu, from this checkout's last commit. See docs/setup.md and inventory.yml.
- name: Options
  hosts: quintet
  tags: always
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Refuse --check
      ansible.builtin.fail:
        msg: >-
          This playbook doesn't support --check, which would skip its commands and report no changes.
          Run it without that option; it changes only what differs.
      when: ansible_check_mode

    - name: Check quintet_port_443
      ansible.builtin.fail:
        msg: quintet_port_443 is {{ quintet_port_443 }}, but must be s3 or http.
      when: quintet_port_443 | default('s3') not in ['s3', 'http']

- name: Servers
  hosts: quintet
  tags: servers
  become: true
  gather_facts: false
  any_errors_fatal: true # An unreachable machine may hold the cluster, so don't create another.
  vars:
    commit: "{{ lookup('pipe', 'git -C ' ~ playbook_dir | quote ~ ' rev-parse HEAD') }}"
    source: /usr/local/src/quintet-{{ commit }}
    options: --host {{ quintet_host | default(inventory_hostname) }} {{ quintet_options | default('') }} --service --json
    members: "{{ groups.quintet | map('extract', hostvars) | selectattr('prepared.rc', 'eq', 0) }}"
    first: "{{ (members | map(attribute='inventory_hostname') | list + groups.quintet) | first }}"
  tasks:
    - name: Install Python
      # A minimal Debian lacks the Python that other modules need, and a new machine may still be upgrading itself.
      ansible.builtin.raw: >-
        python3 -c 'import ensurepip' ||
        { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y python3-venv; }
      register: result
      changed_when: "'python3-venv' in result.stdout"
      until: result is succeeded
      retries: 12
      delay: 15

    - name: Pack the source
      ansible.builtin.shell:
        cmd: mkdir -p build && git archive --prefix={{ source | basename }}/ -o build/source.tar HEAD ':!tests'
        chdir: "{{ playbook_dir }}/../.."
      delegate_to: localhost
      become: false
      run_once: true
      changed_when: false

    - name: Copy the source
      ansible.builtin.unarchive:
        src: "{{ playbook_dir }}/../../build/source.tar"
        dest: "{{ source | dirname }}"
        creates: "{{ source }}/requirements.lock"

    - name: Install Quintet
      ansible.builtin.command: "{{ source }}/bin/install"
      register: result
      changed_when: "'is already installed' not in result.stdout"

    - name: Look for a server
      ansible.builtin.command: test -e /var/lib/quintet/cluster.json -a ! -e /var/lib/quintet/unfinished
      register: prepared
      changed_when: false
      failed_when: prepared.rc not in [0, 1]

    - name: Keep the existing servers running
      ansible.builtin.command: quintet-fileserver join {{ options }}
      when: prepared.rc == 0
      register: result
      changed_when: &changed result.rc == 0 and (result.stdout | from_json).changed

    - name: Create the cluster
      # The next play replaces this random token, so the task has no secret to hide.
      ansible.builtin.shell: head -c 24 /dev/urandom | base64 | quintet-fileserver init --admin-token-file - {{ options }}
      when: prepared.rc != 0 and inventory_hostname == first

    - name: Add the other servers
      when: prepared.rc != 0 and inventory_hostname != first
      block:
        - name: Invite
          ansible.builtin.command: quintet-fs --user operator members invite
          environment: &local {QUINTET_DIR: /var/lib/quintet}
          delegate_to: "{{ first }}"
          register: invitation
          no_log: true
        - name: Join
          ansible.builtin.command:
            cmd: quintet-fileserver join --token-file - {{ options }}
            stdin: "{{ invitation.stdout.split() | last }}"
          register: joined
          failed_when: false
          no_log: true
        - name: Show the error that no_log has hidden
          ansible.builtin.fail:
            msg: "{{ joined.stderr }}"
          when: joined.rc != 0

    - name: Port 443
      # A machine that joins later takes over the port by itself.
      ansible.builtin.shell: |
        set -e
        cd /var/lib/quintet
        grep -q '"{{ quintet_port_443 }}": *"[^"]*:443"' cluster.json && exit
        quintet-fs --user operator health --wait 2m
        previous=$(cat cluster.json)
        sed -i -E 's/("{{ quintet_port_443 }}": *"[^"]*:)[0-9]+"/\1443"/' cluster.json
        quintet-fileserver --dir /var/lib/quintet --check-config || { printf '%s\n' "$previous" >cluster.json; exit 1; }
        systemctl restart quintet
        echo moved
      environment: *local
      throttle: 1
      when: quintet_port_443 is defined
      register: result
      changed_when: "'moved' in result.stdout_lines"

- name: Settings
  hosts: quintet[0]
  become: true
  gather_facts: false
  environment: *local
  vars:
    fs: quintet-fs --user operator
  tasks:
    - name: Admin
      ansible.builtin.command:
        cmd: "{{ fs }} users set admin --admin '' --from - --json"
        stdin: "{{ quintet_admin_token }}"
      register: admin
      changed_when: admin.rc == 0 and (admin.stdout | from_json).changed
      failed_when: false
      no_log: true # Ansible would write the secret to the machine's journal.

    - name: Restrict the members
      when: quintet_members_restricted is defined
      ansible.builtin.command: "{{ fs }} members restrict {{ '' if quintet_members_restricted | bool else '--off' }} --json"
      register: result
      changed_when: *changed

    - name: Users
      ansible.builtin.command:
        cmd: "{{ fs }} users set {{ item | quote }} {{ quintet_users[item] }} {{ key_option }} --json"
        stdin: "{{ quintet_keys[item] if key_option else '' }}"
      vars:
        key_option: "{{ '--key-from -' if item in quintet_keys else '' }}"
      loop: "{{ quintet_users | list }}"
      register: result
      changed_when: *changed
      failed_when: false
      no_log: true

    - name: Show the warnings that no_log has hidden
      ansible.builtin.debug:
        msg: "{{ warnings }}"
      vars:
        warnings: "{{ ([admin] + result.results) | selectattr('rc', 'eq', 0) | map(attribute='stderr') | select | list }}"
      when: warnings | length > 0

    - name: Show the errors that no_log has hidden
      ansible.builtin.fail:
        msg: "{{ errors }}"
      vars:
        errors: "{{ ([admin] + result.results) | rejectattr('rc', 'eq', 0) | map(attribute='stderr') | list }}"
      when: errors | length > 0

    - name: Removed users
      ansible.builtin.command: "{{ fs }} users remove {{ item | quote }} --if-exists --json"
      loop: "{{ quintet_removed_users }}"
      register: result
      changed_when: *changed

    - name: Buckets
      ansible.builtin.command: "{{ fs }} mkdir -p {{ item | quote }} --json"
      loop: "{{ quintet_buckets }}"
      register: result
      changed_when: *changed

    - name: Retention rules
      ansible.builtin.command:
        cmd: "{{ fs }} keep {{ item | quote }} {{ quintet_rules[item] }} --json"
        stdin: "\n" # On the terminal that SSH allocates, keep would wait for a confirmation.
      loop: "{{ quintet_rules | list }}"
      register: result
      changed_when: *changed

    - &show_warnings
      name: Show their warnings
      ansible.builtin.debug:
        msg: "{{ warnings }}"
      vars:
        warnings: "{{ result.results | map(attribute='stderr') | select | list }}"
      when: warnings | length > 0

    - name: Quotas
      ansible.builtin.command: "{{ fs }} quota {{ item | quote }} {{ quintet_quotas[item] }} --json"
      loop: "{{ quintet_quotas | list }}"
      register: result
      changed_when: *changed

    - *show_warnings

    - name: Nightly backup
      ansible.builtin.command: "{{ fs }} backup {{ quintet_backup }} --service --json"
      register: result
      changed_when: *changed

    - name: Show the backup's output
      ansible.builtin.debug:
        var: result.stderr_lines
      when: result.changed or 'warning' in result.stderr

    - name: Health
      ansible.builtin.command: "{{ fs }} health --wait 2m --json"
      register: health
      changed_when: false

    - name: Show the cluster's warnings
      ansible.builtin.debug:
        msg: "{{ warnings }}"
      vars:
        warnings: "{{ (health.stdout | from_json).warnings }}"
      when: warnings | length > 0
