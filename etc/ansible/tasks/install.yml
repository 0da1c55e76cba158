# Installs raftd and raftd_packages. Sets missing_packages to those that the host lacked.

- name: List the installed packages
  command:
    argv: [dpkg-query, --show, "--showformat=${db:Status-Status} ${Package}\\n"]
  check_mode: false
  changed_when: false
  register: dpkg

- name: Find the missing packages
  vars:
    lines: "{{ dpkg.stdout_lines | select('match', 'installed ') | list }}"
    installed: "{{ lines | map('replace', 'installed ', '') | list }}"
  set_fact:
    missing_packages: "{{ (['raftd'] + raftd_packages | default([], true)) | difference(installed) }}"
    # The apt module installs python3-apt if necessary, but fails without it under --check.
    can_use_apt: "{{ not ansible_check_mode or 'python3-apt' in installed }}"

- name: Copy the raftd package
  copy: {src: raftd.deb, dest: /var/cache/raftd.deb, mode: "644"}
  register: package_file

- name: Report the packages that would be installed
  debug: {msg: "{{ missing_packages | sort }}"}
  changed_when: true
  when: ansible_check_mode and missing_packages | length > 0

- name: Install raftd
  apt: {deb: /var/cache/raftd.deb}
  when:
    - can_use_apt
    - not (ansible_check_mode and package_file is changed)

- name: Install the other packages
  apt: {name: "{{ missing_packages | difference(['raftd']) }}"}
  when: not ansible_check_mode and missing_packages | difference(['raftd']) | length > 0
