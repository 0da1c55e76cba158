# Installs raftd, creates or joins the cluster, and sets up what group_vars/raftd.yml describes.
# See "Manage a cluster with Ansible" in install/ansible.md in raftd's manual.

# An unreachable host drops out here. Any later error stops the run on all hosts.
- name: Inspect the hosts
  hosts: raftd
  gather_facts: false
  tasks:
    - name: Connect
      ping:
    - import_tasks: tasks/inspect.yml

- name: Set up the cluster
  hosts: raftd
  gather_facts: false
  any_errors_fatal: true
  vars:
    dry_run: "{{ ['--dry-run'] if ansible_check_mode else [] }}"
    # With --check, raftctl cannot preview anything on a host that still lacks its node or packages.
    is_ready: "{{ not ansible_check_mode or (own.state == 'member' and not missing_packages) }}"
    # In YAML, a list whose last entry was deleted is null.
    wanted_services: "{{ raftd_services | default([], true) }}"
    wanted_jobs: "{{ raftd_jobs | default([], true) }}"
    removed_services: "{{ raftd_removed_services | default([], true) }}"
    removed_jobs: "{{ raftd_removed_jobs | default([], true) }}"
  tasks:
    - import_tasks: tasks/validate.yml
    - import_tasks: tasks/find-cluster.yml
    - import_tasks: tasks/install.yml
    - import_tasks: tasks/join.yml
    - import_tasks: tasks/reboot-timer.yml

    # Removals come first, so that another service can take over an address.
    - name: Remove services
      include_tasks: tasks/remove-service.yml
      loop: "{{ removed_services }}"
      loop_control: {loop_var: unit}
      when: own.state == 'member'

    - name: Remove jobs
      include_tasks: tasks/remove-job.yml
      loop: "{{ removed_jobs }}"
      loop_control: {loop_var: job_name}
      when: own.state == 'member'

    - name: Set up services
      include_tasks: tasks/service.yml
      loop: "{{ wanted_services }}"
      loop_control: {loop_var: service, label: "{{ service.unit }}"}

    - name: Set up jobs
      include_tasks: tasks/job.yml
      loop: "{{ wanted_jobs }}"
      loop_control: {loop_var: job, label: "{{ job.name }}"}
