# Enables raftd-reboot.timer, without which `raftctl reboot` in reboot.yml refuses to work.

- name: Create the directory for the reboot window
  file: {path: /etc/systemd/system/raftd-reboot.service.d, state: directory, mode: "755"}

- name: Set the window for automatic reboots
  copy:
    content: |
      [Service]
      Environment=WINDOW={{ raftd_reboot_window }}
    dest: /etc/systemd/system/raftd-reboot.service.d/ansible.conf
    mode: "644"
  register: window

- name: Enable the reboot timer
  systemd:
    name: raftd-reboot.timer
    enabled: true
    state: started
    daemon_reload: "{{ window is changed }}"
  when: not ansible_check_mode or 'raftd' not in missing_packages
