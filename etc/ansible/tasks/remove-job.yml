# Removes the job `job_name`. The timer stops first, because the job would otherwise run on every host.

- name: Look for the timer of {{ job_name }}
  command:
    argv: [systemctl, show, --property=LoadState, --value, "{{ job_name }}.timer"]
  check_mode: false
  changed_when: false
  register: timer

- name: Disable the timer of {{ job_name }}
  systemd: {name: "{{ job_name }}.timer", enabled: false, state: stopped}
  when: timer.stdout != 'not-found'

- name: Remove the job {{ job_name }}
  vars:
    words: [raftctl, once, --uninstall, "{{ job_name }}.service", --if-installed, --output=json]
  command: {argv: "{{ words + dry_run }}"}
  check_mode: false
  register: job_removal
  changed_when: job_removal.rc == 0 and (job_removal.stdout | from_json).changed

- name: Show the warnings about the removal of {{ job_name }}
  debug: {msg: "{{ job_removal.stderr_lines }}"}
  when: job_removal.stderr != ''
