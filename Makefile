# `make demo` and `make test` need python3 (3.11 to 3.14), git and make; all else goes into .venv,
# from the hash-pinned locks in packaging/.

# Debian's own first: the package runs on it, and it is built with optimizations that others leave
# out, which makes it half as fast again. pynng has no wheel for Python 3.15.
ifndef PYTHON
PYTHON := $(shell for p in /usr/bin/python3 python3.11 python3.12 python3.13 python3.14 python3; do \
	if $$p -c 'import sys; sys.exit(sys.version_info.minor not in range(11, 15))' 2>/dev/null; \
	then echo $$p; break; fi; done)
endif
VENV := .venv
BIN := $(VENV)/bin
LOCK := packaging/requirements
PIP := $(BIN)/python -I -m pip install --quiet --disable-pip-version-check --no-user
UPGRADE ?= --upgrade
PIP_COMPILE = $(BIN)/pip-compile --quiet $(UPGRADE) --generate-hashes --allow-unsafe --strip-extras \
	--no-config --no-emit-index-url --no-emit-find-links --no-emit-trusted-host --pip-args=--isolated

.PHONY: help demo check fix test test-short clean \
	test-long test-all test-mutations test-explore test-stalls test-upgrade test-clients test-model \
	test-lower-bounds test-full-disks \
	test-power simulate test-system test-system-all test-chaos test-soak test-damage test-fence \
	test-disks test-shared-disk test-arm64 bench bench-growth bench-stress bench-failover bench-pacemaker \
	docs picture deb release release-check lock
.DELETE_ON_ERROR:

define HELP
Usage: make TARGET [OPTION=VALUE]...

Everyday work:
  demo             Run three local nodes, write a key, and kill the leader.
  check            Check the format, lint rules, types and import layers.
  fix              Format the code, and apply the linter's fixes.
  test             Run the checks and the short tests (up to 3 minutes).
  clean            Remove .venv and all other generated files.

Longer tests:
  test-long        Run the real-time tests, and more seeds.
  test-all         Run both test and test-long.
  test-mutations   Break each safety rule, and expect a failure. ONLY=agent/
  test-explore     Run the property tests with new random examples.
  test-stalls      Freeze the processes of other tests at random times.
                   TARGET=test or TESTS=FILES, SEED= EVERY=15
  test-upgrade     Upgrade real nodes of the earlier releases.
  test-lower-bounds
                   Test with the oldest allowed dependencies. TESTS=FILES
  test-clients     Test the etcd port with real clients. QUICK=1
  test-model       Check the models of commit promises and sessions. ONLY=
  test-power       Simulate power cuts under real nodes (as root). COUNT=
  test-full-disks  Run the tests of full disks on ext4 and XFS (as root).
  simulate         Simulate clusters. SEEDS=1000, SEED=7 or MUTATIONS=1

Tests on booted hosts (as root):
  test-system      Test the packages on Debian 12 and 13.
  test-system-all  Also run the slow package tests.
  test-chaos       Run services under random faults, or under routine commands.
                   SEED= MINUTES= SUITE=trixie MIXED=1 ROUTINE=1 COMMANDS=300
  test-soak        Check that resource use levels off under faults.
                   MINUTES=120 SEED= SUITE=trixie
  test-damage      Check the status after random damage to files and units.
                   SEED= COUNT=40 SUITE=trixie ONLY=REGEX
  test-fence       Test fencing with watchdogs in QEMU. FENCE_MINUTES=
  test-disks       Test replicated disks with DRBD in QEMU.
                   SEED= MINUTES= SUITE=trixie ONLY= FAULTS=
  test-shared-disk Test a shared disk with LUKS and LVM in QEMU. SUITE=trixie
  test-arm64       Build and try the package in an emulated arm64 guest.
                   REUSE=1 skips the build.

Benchmarks:
  bench            Compare raftd with etcd. QUICK=1 ONLY=put-100,get-100
  bench-growth     Measure how cost grows with the workload. FULL=1
  bench-stress     Measure leases under load and on bad disks (as root).
                   ONLY= SECONDS=
  bench-failover   Compare failover with keepalived (as root).
                   ONLY=power-cut,partition ROUNDS= TTL= SUITE=trixie
                   MINUTES= (of load) LENGTHS="1.8 2" (seconds of each pause)
  bench-pacemaker  Measure Pacemaker's failover time and memory (as root).

Build and release:
  docs             Build the manual in build/docs/html.
  picture          Regenerate the README's docs/top.svg (as root).
  deb              Build the Debian packages in dist/.
  release          Build all release files in dist/release. KEY=FINGERPRINT
                   adds a signed apt repository; REPOSITORY=DIR extends one.
  lock             Pin the newest dependencies (needs the network).

Start with `make demo` or `make test`. CONTRIBUTING.md has the details.
endef

help:
	@: $(info $(HELP))

demo: $(VENV)/raftd.stamp
	@$(BIN)/python packaging/demo.py

# Without compiled modules each worker and each daemon would take longer to start.
unexport PYTHONDONTWRITEBYTECODE
# More workers than cores would make the tests with real processes stall each other.
WORKERS ?= $(shell nproc)
PYTEST := $(BIN)/python -m pytest -n $(WORKERS) --dist loadgroup
SHORT := safety or smoke or not (system or long)
# The tests on booted hosts have targets of their own.
UNBOOTED := --ignore tests/hosts/package --ignore tests/hosts/fence

# The checks take one core, while the tests start on the other.
test: $(VENV)/dev.stamp
	@$(MAKE) --no-print-directory -j2 check test-short
	@echo 'All checks and tests have passed. `make test-long` runs the real-time tests and more seeds.'

test-all: check
	$(PYTEST) $(UNBOOTED)
	@echo 'All checks and tests have passed.'

# Their files are in memory if there is room, so that a slow disk does not slow them down.
test-short: $(VENV)/dev.stamp
	PYTEST_DEBUG_TEMPROOT=$$($(BIN)/python -m tests.support.in_memory) $(PYTEST) $(UNBOOTED) -m '$(SHORT)'

# MARKED=system selects the real-time tests, and MARKED='not system' selects the others.
test-long: $(VENV)/dev.stamp
	$(PYTEST) $(UNBOOTED) -m 'not ($(SHORT))$(if $(MARKED), and ($(MARKED)))'

test-mutations: $(VENV)/dev.stamp
	$(BIN)/python -m tests.safety $(call option,ONLY,only)

# Freezes all processes of another target, or of the tests that TESTS names, now and then.
TARGET ?= test
test-stalls: $(VENV)/dev.stamp
	$(BIN)/python -m tests.support.stalls $(call option,SEED,seed) $(call option,EVERY,every) -- \
		$(if $(TESTS),$(PYTEST) $(TESTS),make --no-print-directory $(TARGET))

# The oldest versions that pyproject.toml allows, in an environment of their own (needs the network).
OLDEST := build/lower-bounds
OLDEST_TESTS := tests/raftctl $(addprefix tests/raftd/,client config etcd http metrics varlink wire)
test-lower-bounds: $(VENV)/run.stamp
	rm -rf $(OLDEST)
	$(PYTHON) packaging/bootstrap.py $(OLDEST)
	$(OLDEST)/bin/python packaging/lower_bounds.py > $(OLDEST)/requirements.txt
	PYTHONWARNINGS=ignore $(OLDEST)/bin/python -I -m pip install --quiet --no-build-isolation \
		-r $(OLDEST)/requirements.txt -e .
	$(OLDEST)/bin/python -m pytest $(UNBOOTED) --ignore tests/project -m smoke
	$(OLDEST)/bin/python -m pytest -n $(WORKERS) --dist loadgroup -m 'not long' $(or $(TESTS),$(OLDEST_TESTS))

test-upgrade: $(VENV)/dev.stamp
	$(PYTEST) tests/compatibility/upgrade/live

# It fetches the programs that it needs into the user's cache, and runs them on loopback.
test-clients: $(VENV)/dev.stamp
	RAFTD_TEST_CLIENTS=1 $(PYTEST) $(if $(QUICK),-m 'not long') tests/system/clients

test-power: $(VENV)/dev.stamp
	unshare --mount $(BIN)/python -m tests.system.power $(call option,COUNT,count)

# The other targets run most of these tests on tmpfs.
FULL_DISKS := tests/system/test_full_disk.py tests/system/test_full_store.py \
	tests/system/test_explain.py tests/system/clients tests/compatibility/upgrade/live/test_full_store.py
test-full-disks: $(VENV)/dev.stamp
	for kind in ext4 xfs; do RAFTD_TEST_DISK=$$kind RAFTD_TEST_CLIENTS=1 \
		$(PYTEST) $(FULL_DISKS) -k 'full or puts_are_refused' || exit; done

test-model:
	$(PYTHON) -m tests.simulation.model $(ONLY)

ROUNDS_TO_EXPLORE ?= 10
test-explore: $(VENV)/dev.stamp
	for round in $$(seq $(ROUNDS_TO_EXPLORE)); do \
		$(PYTEST) -m hypothesis --hypothesis-profile explore || exit; done

check: $(VENV)/dev.stamp
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports

fix: $(VENV)/dev.stamp
	$(BIN)/ruff check --fix-only .
	$(BIN)/ruff format .

SEEDS ?= 1000
simulate: $(VENV)/dev.stamp
	$(BIN)/python -m tests.simulation $(if $(SEED),$(SEED), \
		$(if $(MUTATIONS),--mutations,--seeds $(SEEDS)))

# $(call option,NAME,name): --name VALUE, if NAME is set
option = $(if $($(1)),--$(2) $($(1)))
bench: $(VENV)/bench.stamp
	$(BIN)/python -m tests.bench $(if $(QUICK),--quick) $(call option,ONLY,only) \
		$(call option,ROUNDS,rounds) $(call option,SECONDS,seconds) $(call option,LIMIT,limit) \
		$(call option,ENTRIES,entries) $(call option,AGAINST,against) $(call option,DIRECTORY,directory)

bench-stress: $(VENV)/dev.stamp
	unshare --mount $(BIN)/python -m tests.bench.stress $(call option,ONLY,only) \
		$(call option,SECONDS,seconds) $(call option,DIRECTORY,directory) $(call option,SOURCE,source)

bench-growth: $(VENV)/raftd.stamp
	RAFTD_PACKAGE="$${RAFTD_PACKAGE:-$$(ls $(CURDIR)/dist/raftd_*.deb 2>/dev/null)}" \
		$(BIN)/python -m tests.bench.growth $(if $(FULL),--full) $(call option,ONLY,only) \
		$(call option,SECONDS,seconds) $(call option,DIRECTORY,directory)

# Every warning is an error, including a broken link and a page that docs/index.md does not list.
docs: $(VENV)/docs.stamp
	rm -rf build/docs
	$(BIN)/python packaging/manual_sources.py build/docs/source
	$(BIN)/python -m sphinx --quiet --fail-on-warning --conf-dir packaging/manual \
		--doctree-dir build/docs/doctrees build/docs/source build/docs/html
	if command -v node >/dev/null; then node packaging/manual/check_search.js build/docs/html; fi
	@echo 'The manual is at file://$(CURDIR)/build/docs/html/index.html'

# The package is built from a copy: the build changes nothing in the source tree.
# Only `fetch` and the setup of `docs` need the network. The build uses Debian's own Python.
deb:
	@command -v dpkg-buildpackage >/dev/null && dpkg-checkbuilddeps || { \
		echo 'To build the package: apt-get install build-essential && apt-get build-dep ./' >&2; \
		exit 1; }
	PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 packaging/carry.py fetch
	@$(MAKE) --no-print-directory docs
	rm -rf build/deb
	mkdir -p build/deb/raftd dist
	cp -r LICENSE README.md CHANGELOG.md SECURITY.md pyproject.toml debian docs etc packaging \
		raftctl raftd build/deb/raftd
	cp -r --parents build/docs/html build/deb/raftd
	find build/deb -name __pycache__ -prune -exec rm -r {} +
	cd build/deb/raftd && PATH=/usr/sbin:/usr/bin:/sbin:/bin DEB_BUILD_OPTIONS="terse $$DEB_BUILD_OPTIONS" \
		dpkg-buildpackage -b -us -uc
	rm -f dist/raftd* dist/python3-raftd*
	mv build/deb/*raftd*_* dist/
	rm -rf build/deb
	@if command -v lintian >/dev/null; then set -x; lintian --fail-on warning dist/raftd_*.changes; fi
	@ls -l dist/*.deb

# See docs/design/releasing.md. `make --assume-old=deb release` uses the packages that are already in dist/.
RELEASE_OPTIONS = $(if $(KEY),--key '$(KEY)') $(if $(REPOSITORY),--repository '$(REPOSITORY)')
release: release-check deb $(VENV)/run.stamp
	@$(BIN)/python packaging/release.py build $(RELEASE_OPTIONS)

release-check:
	@$(or $(PYTHON),python3) packaging/release.py check $(RELEASE_OPTIONS)

# The checks must pass before the long build starts, also with `make -j`.
ifneq ($(filter release,$(MAKECMDGOALS)),)
deb: | release-check
endif

# Debian systems booted with systemd-nspawn, as root; where that cannot be, skipped with the reason.
test-system: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(PYTEST) -m 'not long' tests/hosts/package

test-chaos: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.chaos $(if $(MIXED),--mixed) \
		$(if $(ROUTINE),--routine) $(call option,COMMANDS,commands) \
		$(call option,SEED,seed) $(call option,MINUTES,minutes) $(call option,SUITE,suite)

test-soak: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.soak \
		$(call option,SEED,seed) $(call option,MINUTES,minutes) $(call option,SUITE,suite)

test-damage: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.damage \
		$(call option,SEED,seed) $(call option,COUNT,count) $(call option,SUITE,suite) \
		$(if $(ONLY),--only '$(value ONLY)')

test-fence: deb $(VENV)/dev.stamp
	RAFTD_FENCE=1 RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m pytest -s tests/hosts/fence

test-disks: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.disks $(ONLY) \
		$(call option,SUITE,suite) $(call option,FAULTS,faults) $(call option,SEED,seed) \
		$(call option,MINUTES,minutes)

test-shared-disk: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.shared_disk \
		$(call option,SUITE,suite)

test-arm64: $(VENV)/dev.stamp
	$(BIN)/python -m tests.hosts.arm64 $(if $(REUSE),--reuse)

bench-failover: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.package.failover \
		$(ONLY) $(call option,ROUNDS,rounds) $(call option,SECONDS,seconds) \
		$(call option,MINUTES,minutes) $(call option,TTL,ttl) $(call option,SEED,seed) \
		$(call option,SUITE,system) $(call option,LENGTHS,lengths)

bench-pacemaker: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.package.pacemaker

picture: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.package.picture

test-system-all: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(PYTEST) tests/hosts/package

# One after the other: a later lock obeys the earlier ones. `make lock UPGRADE=` only adds what is new.
lock: $(VENV)/dev.stamp
	$(PIP_COMPILE) -o $(LOCK)-build.txt $(LOCK)-build.in
	$(PIP_COMPILE) -c $(LOCK)-build.txt -o $(LOCK).txt pyproject.toml
	$(PIP_COMPILE) -c $(LOCK)-build.txt -c $(LOCK).txt --extra dev -o $(LOCK)-dev.txt pyproject.toml
	$(PIP_COMPILE) -c $(LOCK)-build.txt -c $(LOCK).txt -c $(LOCK)-dev.txt -o $(LOCK)-bench.txt $(LOCK)-bench.in
	$(PIP_COMPILE) -c $(LOCK)-build.txt -c $(LOCK).txt -c $(LOCK)-dev.txt -o $(LOCK)-docs.txt $(LOCK)-docs.in

clean:
	rm -rf $(VENV) build dist packaging/wheels *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis \
		.import_linter_cache .coverage*
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# The environment: what a node needs, then raftd itself, then what developers need.
$(VENV)/run.stamp: $(LOCK)-build.txt $(LOCK).txt packaging/bootstrap.py
	@test -n '$(PYTHON)' || { echo 'No Python 3.11 to 3.14 here: apt install python3' >&2; exit 1; }
	$(PYTHON) packaging/bootstrap.py $(VENV)
	@touch $@

$(VENV)/raftd.stamp: $(VENV)/run.stamp pyproject.toml raftd/__init__.py
	@# compat: a plain .pth file, which costs no start-up time. The warnings are about that, and about
	@# the form of the licence field that Debian 12's setuptools needs.
	PYTHONWARNINGS=ignore $(PIP) --no-index --no-deps --no-build-isolation \
		--config-settings editable_mode=compat -e .
	@touch $@

$(VENV)/dev.stamp: $(VENV)/raftd.stamp $(LOCK)-dev.txt
	$(PIP) --require-hashes --only-binary=:all: --no-binary=sdnotify --no-build-isolation \
		-r $(LOCK)-dev.txt
	@touch $@

$(VENV)/docs.stamp: $(VENV)/raftd.stamp $(LOCK)-docs.txt
	$(PIP) --require-hashes --only-binary=:all: -r $(LOCK)-docs.txt
	@touch $@

# The bench goes on without it.
$(VENV)/bench.stamp: $(VENV)/raftd.stamp $(LOCK)-bench.txt
	@PYTHONWARNINGS=ignore $(PIP) --require-hashes --only-binary=:all: \
		-r $(LOCK)-bench.txt && touch $@ \
		|| echo 'bench: without a plot, because matplotlib cannot be installed' >&2
