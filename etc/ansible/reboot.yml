# Reboots the hosts that have /run/reboot-required, one at a time. To reboot all hosts, add
# `-e reboot_all=true`. See "Rolling reboot" in install/ansible.md in raftd's manual.

- name: Reboot one host at a time
  hosts: raftd
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars:
    reboot_all: false
    accept_outage: false  # whether a reboot may interrupt a service that has local data
    outage_option: "{{ '--accept-outage' if accept_outage | bool else '' }}"
    turn_wait_seconds: 600  # for other hosts, jobs and standbys, before the reboot
    boot_wait_seconds: 600  # for SSH, after the reboot
    health_wait_seconds: 300  # for the node, the services and the health checks, and again for the agents
    list_units: raftctl units --output=json
    # The units that this host runs or could run, according to the output in `units`.
    all_units: "{{ units.stdout_lines | map('from_json') | list }}"
    as_holder: "{{ all_units | selectattr('node', '==', inventory_hostname) | map(attribute='unit') | list }}"
    standbys: "{{ all_units | subelements('standbys') | selectattr('1.works') | list }}"  # [unit, standby]
    as_standby: "{{ standbys | selectattr('1.node', '==', inventory_hostname) | map(attribute='0.unit') | list }}"
    own_units: "{{ as_holder + as_standby }}"
  tasks:
    - name: Check whether the host needs a reboot
      stat: {path: /run/reboot-required}
      register: required

    - name: List the services
      command: "{{ list_units }}"
      check_mode: false
      changed_when: false
      register: units

    - name: Remember the host's services
      set_fact:
        units_before: "{{ own_units }}"

    # `raftctl reboot` refuses if the quorum needs this host. Otherwise, it waits for the host's
    # turn, moves the services and the leadership away, and reboots.
    - name: Reboot
      reboot:
        reboot_command: raftctl reboot --wait {{ turn_wait_seconds | int }} {{ outage_option }}
        search_paths: [/usr/bin]
        reboot_timeout: "{{ boot_wait_seconds }}"
      when: required.stat.exists or reboot_all | bool

    - name: Set the deadline for the host's health
      set_fact:
        healthy_by: "{{ now().timestamp() + health_wait_seconds | int }}"

    # This command never reboots. It waits until the node has caught up and the services that ran
    # before the reboot have been active for 20 seconds, runs the checks in /etc/raftd/healthy.d,
    # undrains the host and releases its turn. It runs even without a reboot, so that a repeated run
    # does not get past a host that an earlier run left unhealthy.
    - name: Wait until the host is healthy
      vars:
        objects: "{{ finished.stdout_lines | map('from_json') | list }}"
        events: "{{ objects | selectattr('event', 'defined') | map(attribute='event') | list }}"
        is_healthy: "{{ finished.rc == 0 and 'waits' not in events }}"
      command: raftctl reboot --when-needed --window never --output=json
      changed_when: "'rebooted' in events"
      register: finished
      until: is_healthy or now().timestamp() > healthy_by | float
      failed_when: not is_healthy
      retries: "{{ health_wait_seconds | int // 3 }}"
      delay: 3
      when: not ansible_check_mode

    - name: Wait until the host can run its services again
      command: "{{ list_units }}"
      changed_when: false
      register: units
      until: units.rc == 0 and units_before is subset(own_units)
      retries: "{{ health_wait_seconds | int // 3 }}"
      delay: 3
      when: not ansible_check_mode
