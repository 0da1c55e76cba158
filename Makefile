# `make demo` and `make test` need python3 (3.11 or later), git and make; all else goes into .venv,
# from the hash-pinned locks in packaging/.

# Debian's own first: the package runs on it, and it is built with optimizations that others leave
# out, which makes it half as fast again.
ifndef PYTHON
PYTHON := $(shell for p in /usr/bin/python3 python3.11 python3.12 python3.13 python3.14 python3; do \
	if $$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; \
	then echo $$p; break; fi; done)
endif
VENV := .venv
BIN := $(VENV)/bin
LOCK := packaging/requirements
PIP := $(BIN)/python -I -m pip install --quiet --disable-pip-version-check --no-user
UPGRADE ?= --upgrade
PIP_COMPILE = $(BIN)/pip-compile --quiet $(UPGRADE) --generate-hashes --allow-unsafe --strip-extras \
	--no-config --no-emit-index-url --no-emit-find-links --no-emit-trusted-host --pip-args=--isolated

.PHONY: help demo test test-short test-long test-mutations test-stalls test-upgrade test-clients test-all test-explore check fix simulate bench bench-stress bench-growth bench-failover bench-pacemaker docs deb release release-check test-system test-system-all test-chaos test-damage test-fence test-disks test-model lock clean
.DELETE_ON_ERROR:

help:
	@echo 'make demo    three nodes on this machine: write, read, kill the leader, look again'
	@echo 'make test    all checks, the deterministic tests, and a few smoke tests; up to 3 minutes'
	@echo 'make test-long   the tests in real time, and more seeds; test-all: both'
	@echo 'make test-mutations   breaks each safety rule, and expects its short test to fail; ONLY=agent/'
	@echo 'make test-stalls   TARGET=test or TESTS=FILES, while their processes are frozen now and then;'
	@echo '             SEED=, EVERY=15'
	@echo 'make test-upgrade   real nodes and programs of the earlier releases, taken from git'
	@echo 'make test-explore   the property tests with new random examples'
	@echo 'make test-clients   the etcd port with real clients, and against a real etcd; QUICK=1'
	@echo 'make check   format, lint, types, architecture; changes nothing'
	@echo 'make fix     format, and mend what can be mended by itself'
	@echo 'make simulate SEEDS=10000, or SEED=7 for one with its trace, or MUTATIONS=1'
	@echo 'make bench   raftd and etcd in turns, with ratios; QUICK=1 for a minute, ONLY=put-100,get-100'
	@echo 'make bench-stress   short leases under each client load, on bad disks (as root); ONLY=, SECONDS='
	@echo 'make bench-growth   how cost grows with keys, sizes, connections, nodes, uptime; FULL=1'
	@echo 'make bench-failover   failover on booted hosts, beside keepalived (as root);'
	@echo '             ONLY=power-cut,partition, ROUNDS=, MINUTES= of load, TTL=, SUITE=trixie,'
	@echo '             LENGTHS="1.8 2" seconds of blackouts and pauses'
	@echo 'make bench-pacemaker   failover time and memory of Pacemaker on the same hosts (as root)'
	@echo 'make docs    the manual as a searchable site, in build/docs/html'
	@echo 'make deb     the Debian packages, in dist/'
	@echo 'make release   packages, wheel, source archive and checksums, in dist/release; with'
	@echo '             KEY=FINGERPRINT also a signed apt repository; REPOSITORY=DIR extends one'
	@echo 'make test-system   those packages in booted Debian systems (as root); test-system-all: also'
	@echo '             the tests that take long'
	@echo 'make test-chaos   elected services on booted hosts, under random faults (as root); SEED=,'
	@echo '             MINUTES=, SUITE=trixie, MIXED=1 (one host runs raftd 0.5.0); with ROUTINE=1,'
	@echo '             COMMANDS=300 commands that change, copy and retire setups, without faults'
	@echo 'make test-damage   damages files and units on booted hosts, and reboots them if the status'
	@echo '             stays OK (as root); SEED=, COUNT=40, SUITE=trixie, ONLY=REGEX'
	@echo 'make test-fence   fencing with a watchdog in QEMU, and under load (as root); FENCE_MINUTES='
	@echo 'make test-disks   replicated disks with DRBD in QEMU (as root); SUITE=trixie, ONLY=, FAULTS=,'
	@echo '             SEED=, MINUTES='
	@echo 'make test-model   checks the models of commit promises and of sessions with spin; some minutes'
	@echo 'make lock    pin the newest dependencies (network)'
	@echo 'make clean   remove .venv and everything else that was generated'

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

test-upgrade: $(VENV)/dev.stamp
	$(PYTEST) tests/compatibility/upgrade/live

# It fetches the programs that it needs into the user's cache, and runs them on loopback.
test-clients: $(VENV)/dev.stamp
	RAFTD_TEST_CLIENTS=1 $(PYTEST) $(if $(QUICK),-m 'not long') tests/system/clients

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
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

SEEDS ?= 1000
simulate: $(VENV)/dev.stamp
	$(BIN)/python -m tests.simulation $(if $(SEED),$(SEED) $(if $(STATE_TRACE),--state-trace $(STATE_TRACE)), \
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

bench-failover: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.package.failover \
		$(ONLY) $(call option,ROUNDS,rounds) $(call option,SECONDS,seconds) \
		$(call option,MINUTES,minutes) $(call option,TTL,ttl) $(call option,SEED,seed) \
		$(call option,SUITE,system) $(call option,LENGTHS,lengths)

bench-pacemaker: deb $(VENV)/dev.stamp
	RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)" $(BIN)/python -m tests.hosts.package.pacemaker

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
	@test -n '$(PYTHON)' || { echo 'No Python 3.11 or later here: apt install python3' >&2; exit 1; }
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
