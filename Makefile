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
	test-long test-mutations test-mutants test-upgrade test-clients test-model test-lower-bounds \
	simulate test-system test-lab bench bench-lab docs picture deb release release-check lock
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
  test-mutations   Break each safety rule, and expect a failure. ONLY=agent/
  test-mutants     Try random mutants of the safety code. SEED=7 COUNT=100
  test-upgrade     Upgrade real nodes, and open the data of all releases.
  test-lower-bounds
                   Test with the oldest allowed dependencies. TESTS=FILES
  test-clients     Test the etcd port with real clients. QUICK=1
  test-model       Check the models of commit promises and sessions. ONLY=
  simulate         Simulate clusters. SEEDS=1000, SEED=7 or MUTATIONS=1

Tests on booted hosts (as root):
  test-system      Test the packages on Debian 12 and 13. LONG=1 adds the
                   slow tests.
  test-lab         Run one lab. ARGS=--help lists its options.
                   LAB=chaos, soak, damage, fence, disks, shared_disk or arm64

Benchmarks:
  bench            Compare raftd with etcd. QUICK=1 ONLY=put-100,get-100
  bench-lab        Run another benchmark (as root). ARGS=--help lists its
                   options. LAB=failover, pacemaker, growth or stress

Build and release:
  docs             Build the manual in build/docs/html.
  picture          Regenerate the README's docs/top.svg (as root).
  deb              Build the Debian packages in dist/.
  release          Build all release files in dist/release. KEY=FINGERPRINT
                   adds a signed apt repository; REPOSITORY=DIR extends one.
  lock             Pin the newest dependencies (needs the network).

Start with `make demo` or `make test`. tests/README.md describes the tests.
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

# Their files are in memory if there is room, so that a slow disk does not slow them down.
test-short: $(VENV)/dev.stamp
	PYTEST_DEBUG_TEMPROOT=$$($(BIN)/python -m tests.support.in_memory) $(PYTEST) $(UNBOOTED) -m '$(SHORT)'

# MARKED=system selects the real-time tests, and MARKED='not system' selects the others.
# MARKED=release selects those that CI omits.
test-long: $(VENV)/dev.stamp
	$(PYTEST) $(UNBOOTED) -m 'not ($(SHORT))$(if $(MARKED), and ($(MARKED)))'

test-mutations: $(VENV)/dev.stamp
	$(BIN)/python -m tests.safety $(call option,ONLY,only)

test-mutants: $(VENV)/dev.stamp
	$(BIN)/python -m tests.safety.sampling $(call option,SEED,seed) $(call option,COUNT,count) $(value ARGS)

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

test-model:
	$(PYTHON) -m tests.simulation.model $(ONLY)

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

WITH_PACKAGE := RAFTD_PACKAGE="$$(ls $(CURDIR)/dist/raftd_*.deb)"

# Debian systems booted with systemd-nspawn, as root; where that cannot be, skipped with the reason.
test-system: deb $(VENV)/dev.stamp
	$(WITH_PACKAGE) $(PYTEST) $(if $(LONG),,-m 'not long') tests/hosts/package

test-lab: deb $(VENV)/dev.stamp
	$(WITH_PACKAGE) $(BIN)/python -m tests.hosts.$(LAB) $(value ARGS)

BENCH_failover := $(BIN)/python -m tests.hosts.package.failover
BENCH_pacemaker := $(BIN)/python -m tests.hosts.package.pacemaker
BENCH_growth := $(BIN)/python -m tests.bench.growth
BENCH_stress := unshare --mount $(BIN)/python -m tests.bench.stress
bench-lab: deb $(VENV)/dev.stamp
	$(WITH_PACKAGE) $(BENCH_$(LAB)) $(value ARGS)

# A wrong name is reported before the long build starts.
LABS_test-lab := chaos soak damage fence disks shared_disk arm64
LABS_bench-lab := failover pacemaker growth stress
$(foreach goal,$(filter test-lab bench-lab,$(MAKECMDGOALS)),\
	$(if $(filter $(LAB),$(LABS_$(goal))),,$(error Set LAB to one of: $(LABS_$(goal)))))

picture: deb $(VENV)/dev.stamp
	$(WITH_PACKAGE) $(BIN)/python -m tests.hosts.package.picture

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
