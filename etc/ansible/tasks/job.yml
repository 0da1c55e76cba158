# Sets up `job`. The timer starts last, because the job would otherwise run on every host.

- name: Copy the units of {{ job.name }}
  copy: {src: "{{ item }}", dest: /etc/systemd/system/, mode: "644"}
  loop: "{{ query('fileglob', job.name ~ '.service', job.name ~ '.timer') }}"
  loop_control: {label: "{{ item | basename }}"}
  register: unit_files

- name: Load the units of {{ job.name }}
  systemd: {daemon_reload: true}
  when: unit_files is changed and not ansible_check_mode

# With --check, the host's node or the job's units may not exist yet.
- name: Set up the job
  when: is_ready and not (ansible_check_mode and unit_files is changed)
  block:
    - name: Let {{ job.name }} run on only one host
      vars:
        words: "{{ ['raftctl', 'once', '--install', job.name ~ '.service', '--output=json'] + job.options + dry_run }}"
      shell: {cmd: "{{ words | map('quote') | join(' ') }}"}
      check_mode: false
      register: job_setup
      changed_when: job_setup.rc == 0 and (job_setup.stdout | from_json).changed

    - name: Show the warnings about {{ job.name }}
      debug: {msg: "{{ job_setup.stderr_lines }}"}
      when: job_setup.stderr != ''

    - name: Enable the timer of {{ job.name }}
      systemd: {name: "{{ job.name }}.timer", enabled: true, state: started}
