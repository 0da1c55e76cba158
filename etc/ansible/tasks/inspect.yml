# Registers `inspection` on the first reachable host, with a report from each host that responds.
# run_once cannot be used, because it would end the run at an unreachable host.

- name: Inspect all hosts of the inventory, even those that --limit excludes
  shell:
    cmd: |
      status=$(raftctl status -o json 2>/dev/null)
      if [ -n "$status" ] || grep -qs '^own_keys *= *true' /etc/raftd/*.toml; then
          state=member
      elif ls /etc/systemd/system/raftd.target.wants/raftd@*.service >/dev/null 2>&1; then
          state=member
      elif [ -n "$(find /var/lib/raftd/ -type f -print -quit 2>/dev/null)" ]; then
          state=data
      else
          state=empty
      fi
      printf '{"host": %s, "state": "%s", "status": %s}' \
          {{ item | to_json | quote }} "$state" "${status:-null}"
  loop: "{{ groups.raftd }}"
  delegate_to: "{{ item }}"
  when: inventory_hostname == ansible_play_hosts[0]
  ignore_unreachable: true
  check_mode: false
  changed_when: false
  register: inspection
