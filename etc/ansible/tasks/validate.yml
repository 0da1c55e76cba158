# Stops the run if group_vars/raftd.yml has a mistake that could take a service down.

- name: Refuse unknown keys in a service
  vars:
    unknown: "{{ item.keys() | difference(['unit', 'options', 'accept', 'wait_seconds', 'drop_addresses']) }}"
  fail:
    msg: "{{ item }} has the unknown keys {{ unknown }}: correct raftd_services."
  loop: "{{ wanted_services }}"
  when: unknown | length > 0
  run_once: true

- name: Refuse accepted risks that are not a list
  fail:
    msg: "Write the risks of {{ item.unit }} as a list, as in `accept: [{{ item.accept }}]`."
  loop: "{{ wanted_services }}"
  when: item.accept | default([], true) is string
  run_once: true

- name: Refuse unknown keys in a job
  vars:
    unknown: "{{ item.keys() | difference(['name', 'options']) }}"
  fail:
    msg: "{{ item }} has the unknown keys {{ unknown }}: correct raftd_jobs."
  loop: "{{ wanted_jobs }}"
  when: unknown | length > 0
  run_once: true

- name: Refuse to remove and set up the same service or job
  vars:
    suffix: '([.]service|/.*)$'  # nginx.service means nginx, and 192.0.2.11/24 means 192.0.2.11
    wanted: "{{ wanted_services | map(attribute='unit') | map('regex_replace', suffix, '') | list }}"
    unwanted: "{{ removed_services | map('regex_replace', suffix, '') | list }}"
    contradicted_jobs: "{{ wanted_jobs | map(attribute='name') | intersect(removed_jobs) }}"
    contradicted: "{{ wanted | intersect(unwanted) + contradicted_jobs }}"
  fail:
    msg: "These are both set up and removed: {{ contradicted | join(', ') }}. Delete each from one list."
  when: contradicted | length > 0
  run_once: true
