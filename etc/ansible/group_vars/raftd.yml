# The Debian packages that the services and jobs need, without versions or virtual packages.
raftd_packages: [nginx]

# The elected services and floating addresses. The options are those of `raftctl units add`.
raftd_services:
  - unit: nginx
    options:
      - --address=192.0.2.10/24
      - --check=http://localhost/
      # `nginx -t` binds the listen addresses, so it fails on standbys if one is the floating address.
      - --preflight=nginx -t
  # An address without a service:
  # - unit: 192.0.2.11/24
  #   options: [--check-tcp=53]
  # A cache, which may start with each host's own data. See `raftctl units record --help` for the risks.
  # - unit: redis-server
  #   accept: [local-data]

# To remove a service or an address, delete it above and list it here, as in [nginx, 192.0.2.11].
raftd_removed_services: []

# The jobs. NAME.service and NAME.timer come from the directory "files", or from a package.
# The options are those of `raftctl once --install`.
raftd_jobs:
  - name: report
    options:
      - --every=1d

# To remove a job, delete it above and list it here, as in [report].
raftd_removed_jobs: []

# When hosts may reboot automatically after an update, as in "02:00-05:00".
raftd_reboot_window: never
