# Removes `unit` from the standbys, and then from the holder, where it stops.

# The command prints nothing on a host that lacks the unit. `units remove` reports real errors.
- name: Find the holder of {{ unit }}
  command:
    argv: [raftctl, units, show, "{{ unit }}", --output=json]
  check_mode: false
  changed_when: false
  failed_when: false
  register: shown

- name: Remove the service
  vars:
    hosts_of_unit: "{{ (shown.stdout or '{}') | from_json }}"
    queue: "{{ hosts_of_unit.hosts | default([], true) | map(attribute='node') | list }}"
    is_holder: "{{ queue[:1] == [inventory_hostname] }}"
    # With --check, the standbys stay, so raftctl would refuse to preview the holder's removal.
    awaits_standbys: "{{ ansible_check_mode and queue | length > 1 and queue is subset(ansible_play_hosts) }}"
    remove: "{{ ['raftctl', 'units', 'remove', unit, '--output=json'] + dry_run }}"
  block:
    - name: Remove {{ unit }} from the standbys
      command: {argv: "{{ remove }}"}
      throttle: 1
      check_mode: false
      register: from_standby
      changed_when: from_standby.rc == 0 and (from_standby.stdout | from_json).changed
      when: not is_holder

    - name: Report the removal of {{ unit }} from the holder
      debug: {msg: "{{ unit }} would be stopped and removed."}
      changed_when: true
      when: is_holder and awaits_standbys

    - name: Remove {{ unit }} from the holder
      command: {argv: "{{ remove }}"}
      check_mode: false
      register: from_holder
      changed_when: from_holder.rc == 0 and (from_holder.stdout | from_json).changed
      when: is_holder and not awaits_standbys

    - name: Show the warnings about the removal of {{ unit }}
      vars:
        removed: "{{ from_holder if is_holder else from_standby }}"
        warnings: "{{ (removed.stdout | from_json).warnings + removed.stderr_lines }}"
      debug: {msg: "{{ warnings }}"}
      when: removed is not skipped and warnings | length > 0
