# Finds the cluster, and stops the run unless it is safe to continue. Changes nothing. Sets:
#   own      this host's report, whose state is "member", "data" (only files of a node) or "empty"
#   working  the reports of the members that can write, which is empty if there is no cluster yet

- name: Read the reports
  vars:
    results: "{{ hostvars[ansible_play_hosts[0]].inspection.results }}"
    responses: "{{ results | selectattr('stdout', 'defined') | list }}"
  set_fact:
    reports: "{{ responses | map(attribute='stdout') | map('from_json') | list }}"

- name: Find the working members
  set_fact:
    own: "{{ reports | selectattr('host', '==', inventory_hostname) | first }}"
    working: "{{ reports | selectattr('status') | selectattr('status.writable') | list }}"

- name: Refuse to work with two clusters
  vars:
    running: "{{ reports | selectattr('status') | list }}"
  fail:
    msg: >-
      The nodes on {{ running | map(attribute='host') | join(', ') }} do not all belong to the same
      cluster. Follow the runbook "There are two clusters".
  when: running | map(attribute='status.cluster_id') | unique | length > 1
  run_once: true

- name: Refuse to create a second cluster
  vars:
    used: "{{ reports | rejectattr('state', '==', 'empty') | map(attribute='host') | list }}"
  fail:
    msg: >-
      No member can write, but these hosts have a node or its data: {{ used | join(', ') }}.
      Start the members, and check `raftctl status`. If a majority is lost, follow "Disaster
      recovery" in raftd's manual.
  when: not working and used | length > 0
  run_once: true

- name: Refuse to create a cluster without all hosts
  vars:
    responding: "{{ reports | map(attribute='host') | intersect(ansible_play_hosts) }}"
    absent: "{{ groups.raftd | difference(responding) }}"
  fail:
    msg: >-
      No working member was found, and a new cluster needs all hosts of the inventory. These hosts
      are unreachable or excluded by --limit: {{ absent | sort | join(', ') }}.
  when: not working and absent | length > 0
  run_once: true

- name: Refuse to configure a member that does not work
  fail:
    msg: >-
      The node {{ inventory_hostname }} is stopped, has another name, or cannot write. Run
      `raftctl doctor` on its host, or leave the host out with --limit '!{{ inventory_hostname }}'.
  when:
    - own.state == 'member'
    - own not in working or own.status.node != inventory_hostname
