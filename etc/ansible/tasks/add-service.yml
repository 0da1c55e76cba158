# Runs the command `add` of service.yml, and shows its warnings.

- name: Set up {{ service.unit }} on the {{ position }}
  shell: {cmd: "{{ add }} {{ dry_run | join }}"}
  throttle: 1
  check_mode: false
  register: added
  changed_when: added.stdout != '' and (added.stdout | from_json).changed

- name: Show the warnings about {{ service.unit }} on the {{ position }}
  vars:
    result: "{{ added.stdout | from_json }}"
    losses: "{{ result.dropped | map('regex_replace', '^', 'the set loses ') | list }}"
    warnings: "{{ losses + result.warnings + added.stderr_lines }}"
  debug: {msg: "{{ warnings }}"}
  when: warnings | length > 0
