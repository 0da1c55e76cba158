# Creates the cluster if find-cluster.yml has found none, and joins the hosts that are not members.

- name: Choose the member through which hosts join
  set_fact:
    contact: "{{ working[0].host if working else groups.raftd[0] }}"

# The output contains join tokens, so it is discarded. Each host gets a new token below.
- name: Create the cluster
  shell:
    cmd: >-
      raftd init --tokens
      {% for node in groups.raftd %}
      {{ (node ~ '=' ~ hostvars[node].ansible_host | default(node)) | quote }}
      {% endfor %}
      >/dev/null
  when: not working and inventory_hostname == contact

- name: Report that the host would become a member
  debug:
    msg: "{{ inventory_hostname }} would join {{ 'the' if working else 'a new' }} cluster."
  changed_when: true
  when: ansible_check_mode and own.state != 'member'

- name: Register the host with an existing cluster
  when: working | length > 0 and own.state != 'member'
  vars:
    status: "{{ working[0].status }}"
    address: "{{ hostvars[inventory_hostname].ansible_host | default(inventory_hostname) }}"
    # What the cluster knows under this host's name, or an empty dictionary.
    member: "{{ status.members | selectattr('name', '==', inventory_hostname) | first | default({}) }}"
    invited: "{{ status.findings | selectattr('code', '==', 'member-not-joined') | map(attribute='subject') | list }}"
    is_reinstalled: "{{ own.state == 'empty' and member != {} and inventory_hostname not in invited }}"
  block:
    # An empty host at the member's own address proves that the member has lost its data.
    - name: Refuse to replace a member that may still exist
      fail:
        msg: >-
          This host has no raftd data, but the member {{ inventory_hostname }} at
          {{ member.address }} {{ 'still responds' if member.reachable else 'may be another host' }}.
          Correct the inventory. If the old host is permanently gone, run
          `raftctl members remove {{ inventory_hostname }}` on a member.
      when:
        - is_reinstalled
        - member.reachable or member.address | urlsplit('hostname') != address | lower

    # A node that has lost its data has also lost its votes, so it must return as a new member.
    - name: Remove the member that was lost in a reinstallation
      command:
        argv: "{{ ['raftctl', 'members', 'remove', inventory_hostname] + dry_run }}"
      delegate_to: "{{ contact }}"
      throttle: 1
      check_mode: false
      when: is_reinstalled

    - name: Add the member
      vars:
        # A reinstalled member keeps its port and its role.
        endpoint: "{{ member.address | urlsplit('netloc') if member else address }}"
        role: "{{ '--learner' if member.membership | default('') == 'learner' else '--voter' }}"
      shell:
        cmd: raftctl members add {{ inventory_hostname | quote }} {{ endpoint | quote }} {{ role }} >/dev/null
      delegate_to: "{{ contact }}"
      throttle: 1
      when: is_reinstalled or not member

- name: Join the cluster
  when:
    - not ansible_check_mode
    - own.state != 'member'
    - inventory_hostname != contact
  throttle: 1
  block:
    # no_log would also hide errors, so the last task shows them. They never contain a token.
    - name: Get a join token
      command:
        argv: [raftctl, members, token, "{{ inventory_hostname }}"]
      delegate_to: "{{ contact }}"
      no_log: true
      failed_when: false
      register: token

    - name: Join with the token
      vars:
        # Without pipelining, Ansible would write the token to a temporary file.
        ansible_pipelining: true
        ansible_ssh_pipelining: true
      command: {cmd: raftd join, stdin: "{{ token.stdout }}"}
      when: token.rc == 0
      no_log: true
      failed_when: false
      register: joined

    - name: Show why the host cannot join
      fail:
        msg: "{{ token.stderr if token.rc != 0 else joined.stderr }}"
      when: token.rc != 0 or joined.rc != 0
