# Two commands matter: `make demo` and `make test`. Each sets up what it needs.
# `make help` lists the targets that have a comment with two hash signs, under the group named there.

# The first Python that is new enough: the `python3` of some systems is not.
PYTHON ?= $(shell for python in python3 python3.15 python3.14 python3.13 python3.12 python3.11; do \
	$$python -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && \
	echo $$python && break; done)
VENV := .venv
LOCKS := locks
BIN := $(VENV)/bin
# For recipes that change the folder. Python 3.14 and later warn if their own path has `..`.
VENV_PYTHON = "$(abspath $(BIN))/python"
STAMP := $(VENV)/.installed
# Tests and benchmarks start many processes, which must not compile dpip each time.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help environment demo demo-servers docs test fix lint types types-dpip types-koinode imports
.PHONY: bytecode unit unit-dpip unit-koinode
.PHONY: demo-lowest test-short test-processes test-full test-outside soak fuzz simulate clean lock newest test-newest

# Prints a heading, and the targets of a group.
list = printf '\n%s\n' "$(2)"; \
	awk -F ':.*\043\043 $(1): ' '/^[a-z%-]+:/ && NF == 2 { printf "  %-20s%s\n", $$1, $$2 }' Makefile

help:
	@echo "Run one folder of tests with .venv/bin/pytest FOLDER, and all that CI runs with .ci/run."
	@$(call list,first,To begin with:)
	@$(call list,checks,Single checks and other levels of tests:)
	@$(call list,long,Long checks with random inputs:)
	@$(call list,speed,Benchmarks:)
	@$(call list,release,Dependencies and releases:)

# Debian and Ubuntu leave out the part of `venv` that installs pip, and have a package for it.
VENV_PACKAGE = $(shell "$(PYTHON)" -c 'import importlib.util, sys; \
	importlib.util.find_spec("ensurepip") or print("python%d.%d-venv" % sys.version_info[:2])')
NO_VENV = $(PYTHON) cannot create virtual environments; on Debian or Ubuntu, run: \
	sudo apt install $(VENV_PACKAGE)

# `make test PYTHON=python3.15` must not test with the environment of another Python.
ifeq ($(origin PYTHON),command line)
ifneq ($(shell "$(PYTHON)" --version),$(shell $(BIN)/python --version 2>/dev/null))
.PHONY: $(VENV)/.complete
endif
endif

$(VENV)/.complete: $(LOCKS)/dev.txt
	$(if $(PYTHON),,$(error Python 3.11 or later is needed; name one with PYTHON=))
	$(if $(VENV_PACKAGE),$(error $(NO_VENV)))
	LOCKS=$(LOCKS) .ci/environment $(VENV) dev "$(PYTHON)"
	touch $@

# For packages in two folders, setuptools' default is an import hook, which slows every start of
# Python. The mode "compat" puts one folder on the path instead, and warns that it is the old way.
$(STAMP): $(VENV)/.complete pyproject.toml setup.py koinode/pyproject.toml koinode/setup.py
	PYTHONWARNINGS=ignore $(BIN)/python -m pip install --quiet --no-deps --no-build-isolation \
		--config-settings editable_mode=compat --editable . --editable koinode
	touch $@

environment: $(STAMP) ## first: Create .venv, with dpip and the tools for development

# The parity suite and the commands of the docs run this dpip, which cannot import a library or read
# a file that only a checkout has.
WITH_INSTALLED := INSTALLED_PYTHON="$(abspath $(VENV))/installation/bin/python"
.PHONY: installation
installation: $(STAMP) ## checks: Install dpip from its wheel, without the libraries of the tests
	$(BIN)/python -m tests.lib.installation $(VENV)/installation

demo: $(STAMP) ## first: Show the whole system, in about a minute
	@$(BIN)/python -m demo

# The lower bounds in pyproject.toml are a promise, but the locks have only the newest releases.
# The demo's bot also needs koinode's extra.
LOWEST := build/lowest
demo-lowest: $(STAMP) ## checks: Run the demo with the lowest versions of the dependencies that dpip allows
	mkdir -p $(LOWEST)
	VIRTUAL_ENV=$(VENV) DPIP_HOME=$(LOWEST)/home $(BIN)/dpip resolve --quiet --upgrade \
		--resolution lowest-direct --only-binary :all: --generate-hashes \
		--output $(LOWEST)/lowest.txt -r pyproject.toml './koinode[config]' --no-emit-package koinode
	LOCKS=$(LOWEST) .ci/environment $(LOWEST)/venv lowest $(BIN)/python
	$(LOWEST)/venv/bin/python -m pip install --quiet --no-deps .
	@$(LOWEST)/venv/bin/python -m demo

demo-servers: $(STAMP) ## checks: Show a team on two servers, with PostgreSQL, S3 and nginx
	@$(BIN)/python -m demo.servers

test: $(STAMP) ## first: Run the linters, the type checks and the fast tests
	@$(MAKE) --no-print-directory -j 2 lint unit-koinode types-dpip bytecode types-koinode imports
	@$(MAKE) --no-print-directory unit-dpip

lint: $(STAMP) ## checks: Run ruff
	$(BIN)/ruff check
	$(BIN)/ruff format --check

fix: $(STAMP) ## first: Format the code, and apply ruff's fixes
	$(BIN)/ruff check --quiet --fix --unsafe-fixes --select I,TC,UP,RUF,PIE,SIM,RET,F401 --ignore RUF100 || true
	$(BIN)/ruff format --quiet

docs: $(STAMP) ## first: Write the generated reference pages
	$(BIN)/python docs/generate.py
	$(BIN)/python koinode/docs/generate.py

# Tools with environments of their own. Once one is installed, it needs no network.
TOOLS := $(or $(DPIP_PEERS),.peers)
.PHONY: docs-site dist release test-image

docs-site: ## first: Build the documentation into build/site
	.ci/environment "$(TOOLS)/sphinx" peers/sphinx "$(PYTHON)"
	rm -rf build/site build/doctrees
	"$(TOOLS)/sphinx/bin/sphinx-build" --quiet --fail-on-warning -c docs -d build/doctrees . build/site
	@echo "wrote build/site/index.html"

# `dist` builds a release, `release` also checks it: see docs/development/releasing.md.
dist: $(STAMP) ## release: Build wheels and source archives into dist/
	.ci/environment "$(TOOLS)/release" peers/release "$(PYTHON)"
	$(BIN)/python scripts/release.py --tools "$(TOOLS)/release/bin" --index "$$INDEX"

release: dist ## release: Build them, and test them in empty environments
	$(BIN)/python -m pytest -n auto -q -m outside tests/release/test_wheels.py

# Needs root, on Debian.
test-image: $(STAMP) ## release: Build the container image, and run it with both Compose files
	.ci/peers/containers "$(TOOLS)"
	.ci/peers/minio "$(TOOLS)"
	DPIP_REQUIRE_PEERS=1 $(BIN)/python -m pytest -q -m outside tests/release/test_image.py

types: types-dpip types-koinode ## checks: Run mypy

types-dpip: $(STAMP)
	$(BIN)/mypy

types-koinode: $(STAMP)
	cd koinode && ../$(BIN)/mypy

imports: $(STAMP) ## checks: Check the import contracts
	$(BIN)/lint-imports --no-logo import-contracts.toml
	cd koinode && ../$(BIN)/lint-imports --no-logo

# Tests often wait, so there is one worker more than there are cores.
WORKERS = $(shell expr $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)
PYTEST = $(VENV_PYTHON) -m pytest -q -n $(WORKERS) --dist worksteal

# In a new clone, each worker would compile all tests and what they import. Errors show in the run.
bytecode: $(STAMP)
	@$(BIN)/python -m pytest --collect-only > /dev/null 2>&1 || true

unit: unit-dpip unit-koinode ## first: Run only the fast tests

FAST := -m "not (process or full or long or outside)"
unit-dpip: $(STAMP)
	$(PYTEST) $(FAST)

unit-koinode: $(STAMP)
	cd koinode && $(PYTEST) -n 2 -m "not (process or full)"

# What differs between versions of Python and of SQLite: each kind of database, and a node that
# starts, installs, and installs again offline. CI runs this on those that get no other tests.
test-short: installation ## checks: Run a few tests that show whether dpip works with this Python
	$(WITH_INSTALLED) $(BIN)/python -m pytest -q -m "not (full or long)" \
		tests/base/system/test_laptop.py::test_the_laptop_tutorial tests/base/system/test_read_pool.py \
		tests/store/catalog/test_catalog.py tests/store/archives/test_content_store.py \
		tests/store/state/test_state.py tests/ipfs/disk/test_collect.py
	cd koinode && $(VENV_PYTHON) -m pytest -q tests/test_nodes.py

test-processes: $(STAMP) ## first: Run the tests that start nodes and other programs
	$(PYTEST) -m "process and not (full or alone or laptop or long or outside)"
	cd koinode && $(PYTEST) -m "process and not full"

# `make test-full PART=2` runs one part, and .ci/run has a step for each. The last part has the tests
# that must run one at a time, and those of koinode. The others share the rest by its recorded cost.
.PHONY: test-all-rows record-costs
PARTS := 6
PART :=
COSTS := build/costs/full$(PART).jsonl
test-full: installation ## checks: Run the large tests, and those with browsers and other servers
ifneq ($(PART),$(PARTS))
	rm -f $(COSTS)
	$(WITH_INSTALLED) $(PYTEST) -m "(full or laptop) and not (alone or long or outside)" \
		--pairs --costs=$(COSTS) $(if $(PART),--part=$(PART)/$(shell expr $(PARTS) - 1))
endif
ifeq ($(filter-out $(PARTS),$(PART)),)
	$(BIN)/python -m pytest -q -m "alone and not long"
	cd koinode && $(PYTEST) -n auto -m full
endif

record-costs: $(STAMP) ## checks: Balance the parts of test-full by what its last runs have cost
	$(BIN)/python -m tests.lib.parts build/costs/*.jsonl

test-all-rows: installation ## long: Run all rows of the tables of which test-full runs only pairs
	$(WITH_INSTALLED) $(PYTEST) -m pairwise

# Windows under Wine, and the conditions of a Mac: see docs/development/platforms.md.
.PHONY: types-platforms test-without-proc test-windows test-windows-short test-platforms
WINE_PYTEST := DPIP_PEERS="$(TOOLS)" $(BIN)/python scripts/wine.py -m pytest -q --dist worksteal
test-platforms: types-platforms test-without-proc test-windows-short ## checks: Run the short checks for Windows and macOS

types-platforms: $(STAMP)
	printf '%s\n' win32 darwin | xargs -P 2 -I {} \
		$(BIN)/mypy --platform {} --cache-dir .mypy_cache/{} src koinode/src

test-without-proc: installation
	$(WITH_INSTALLED) scripts/without-proc $(BIN)/python -m pytest -n 2 -q -m laptop tests/base/system \
		-k "tutorial or time_zone or only_pip_knows"

# Without the tests with two nodes.
test-windows-short: $(STAMP)
	.ci/peers/windows "$(TOOLS)"
	$(WINE_PYTEST) -n 2 -m "not alone" tests/base/system -k "not (peer or team)"
	$(WINE_PYTEST) -n 0 -m alone tests/base/system

test-windows: $(STAMP) ## checks: Run the tests under Wine
	.ci/peers/windows "$(TOOLS)"
	$(WINE_PYTEST) -n 2 -m "process and not alone" tests/base/system
	$(WINE_PYTEST) -n 0 -m alone tests/base/system
	$(WINE_PYTEST) -n auto $(FAST)

# koinode as its users get it: installed into an empty environment, and tested without dpip or src/.
.PHONY: test-koinode-alone
test-koinode-alone: ## checks: Install koinode without dpip, and test it
	work=$$(mktemp -d) && trap 'rm -rf "$$work"' EXIT && \
	cp -R koinode "$$work" && "$(PYTHON)" -m venv "$$work/venv" && cd "$$work/koinode" && \
	"$$work/venv/bin/python" -m pip install --quiet --no-compile '.[config,test]' && rm -rf src build && \
	"$$work/venv/bin/python" -m pytest -q -m "not full"

.PHONY: test-data
test-data: ## checks: Fetch the data of other projects that some tests read
	scripts/test-data "$${DPIP_BENCH_DATA:-.bench-data}"

test-outside: $(STAMP) ## checks: Run the tests that need PyPI
	$(BIN)/python -m pytest -q -m outside

# Networks of twenty processes, and ten minutes of a team's servers being killed;
# then one node under load and faults: see docs/development/reliability.md.
MINUTES ?= 60
CLIENTS ?= 4
SEED ?= 1
soak: $(STAMP) ## long: Run a node under load and faults, for MINUTES=60
	$(BIN)/python -m pytest -q -m "alone and long"
	$(BIN)/python -m tests.faults.soak --minutes $(MINUTES) --clients $(CLIENTS) --seed $(SEED) \
		--json soak.json

.PHONY: at-once
at-once: COUNT = 2000
at-once: $(STAMP) ## long: Run COUNT=2000 everyday commands, five at a time, on one data directory
	$(BIN)/python -m tests.at_once.workload --count $(COUNT) --seed $(SEED)

# Commands with and without dpip: see docs/development/parity.md.
.PHONY: test-parity test-parity-pairs parity
COUNT ?= 1000
test-parity: installation ## first: Compare everyday commands with and without dpip
	$(WITH_INSTALLED) $(BIN)/python -m tests.parity scenario=everyday

test-parity-pairs: installation ## long: Compare commands with and without dpip, for each pair of conditions
	$(WITH_INSTALLED) $(BIN)/python -m tests.parity scenario=none
	$(WITH_INSTALLED) $(BIN)/python -m tests.parity scenario=slow

parity: installation ## long: Compare them for bug reports, and for COUNT=1000 random combinations
	$(WITH_INSTALLED) $(BIN)/python -m tests.parity scenario=reports
	$(WITH_INSTALLED) $(BIN)/python -m tests.parity --count $(COUNT) --seed $(SEED)

# Installs on random indexes, by dpip and by the oldest and the newest pip.
.PHONY: oracle oracle-resolve oracle-uv oracle-air-gap
oracle: $(STAMP) ## long: Compare dpip install with pip on random indexes
	$(BIN)/python -m tests.features.install.oracle --count $(COUNT) --seed $(SEED) $(OPTIONS)

oracle-resolve: $(STAMP) ## long: Compare dpip resolve with pip-compile on random indexes
	$(BIN)/python -m tests.features.resolve.oracle --count $(COUNT) --seed $(SEED)

oracle-uv: COUNT = 200
oracle-uv: $(STAMP) ## long: Compare dpip resolve and dpip prefetch with uv on random projects
	$(BIN)/python -m tests.features.resolve.uv_oracle --count $(COUNT) --seed $(SEED) $(OPTIONS)

oracle-air-gap: COUNT = 200
oracle-air-gap: $(STAMP) ## long: Install random projects from snapshots and wheelhouses
	$(BIN)/python -m tests.air_gap.oracle --count $(COUNT) --seed $(SEED) $(OPTIONS)

# Mutated requests, uploads, queries and recipes, for twenty minutes; before that, mutated
# archives and blocks, a hundred kills of a process that writes to the block store, and a hundred
# random sequences of accidents to a team's server.
fuzz: $(STAMP) ## long: Run the fuzzers and the long property tests
	$(BIN)/python -m pytest -n auto -q -m "long and not alone"
	$(BIN)/python -m tests.attacks.fuzzing

# Lock the newest releases of all that `make` and `.ci/run` install: versions and hashes, but no
# addresses, so that any mirror will do. What is locked now is not kept: a release that has to be
# held back gets a bound in pyproject.toml or in locks/peers/*.in.
INTO := locks
OVERRIDES :=
RESOLVE := $(BIN)/dpip resolve --quiet --upgrade --universal --only-binary :all: \
	--generate-hashes --no-annotate
INTEL_MAC := sys_platform == 'darwin' and platform_machine == 'x86_64'
lock: $(STAMP) ## release: Upgrade the files in locks/
	mkdir -p $(INTO)/peers
	$(RESOLVE) --python-version 3.11 --required-environment "$(INTEL_MAC)" \
		'.[postgres]' --group dev $(OVERRIDES) \
		--no-emit-package dpip --output $(INTO)/dev.txt
	for input in locks/peers/*.in; do \
		peer=$$(basename $$input .in); \
		case $$peer in koi-net-*) python=3.12;; *) python=3.11;; esac; \
		$(RESOLVE) --python-version $$python -r $$input --output $(INTO)/peers/$$peer.txt || exit; \
	done
	for peer in helia=@helia/verified-fetch@8 oidc-provider=oidc-provider@9; do \
		folder=$(INTO)/peers/$${peer%%=*}; mkdir -p $$folder; \
		(cd $$folder && rm -f package-lock.json && echo '{}' > package.json && \
		npm install --package-lock-only --omit-lockfile-registry-resolved --save-exact \
		--legacy-peer-deps --no-audit --no-fund --loglevel=error $${peer#*=}) || exit; \
	done

# Say what `make lock` would change, and test with that, in an environment of its own.
newest: ## release: Show what make lock would change
	$(MAKE) lock INTO=.newest/locks OVERRIDES="--override locks/unbounded.in"
	@echo "What 'make lock' would change, without the upper bounds of those in locks/unbounded.in:"
	@diff -rU0 locks .newest/locks | sed -n 's/^\([-+][a-z0-9].*\) \\$$/\1/p'

test-newest: newest ## release: Run make test with the newest releases of all dependencies
	$(MAKE) test LOCKS=.newest/locks VENV=.newest/venv

clean: ## first: Delete .venv, builds and caches
	rm -rf $(VENV) .newest build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis

SIZES ?= 10000 100000 1000000
simulate: $(STAMP) ## speed: Measure a node with up to a million projects
	$(BIN)/python -m benchmarks.simulate --sizes $(SIZES)

# Random schedules of joins, restarts, rebuilds and partitions: see koinode/docs/convergence.md.
.PHONY: simulate-koi
FIRST ?= 0
COUNT ?= 1000
simulate-koi: $(STAMP) ## long: Run random schedules of KOI-net nodes
	cd koinode && $(VENV_PYTHON) -m tests.schedules --first $(FIRST) --count $(COUNT)

bench-koi: $(STAMP) ## speed: Run the benchmarks of koinode
	cd koinode && $(VENV_PYTHON) -m benchmarks.koi

# All of benchmarks/results.md.
.PHONY: bench
bench: bench-page ## speed: Run the benchmarks of benchmarks/results.md, and write their tables

# bench-serve, bench-node, bench-dedup, …: one for each module in benchmarks/. OPTIONS are passed on.
bench-%: $(STAMP) ## speed: Run one module of benchmarks/, as in make bench-install
	$(BIN)/python -m benchmarks.$* $(OPTIONS)

# uv is the only program that this benchmark needs. nginx adds some rows, if it is installed.
.PHONY: uv
bench-install: uv
uv:
	.ci/environment "$(TOOLS)/uv" peers/uv "$(PYTHON)"

.PHONY: openapi
openapi: $(STAMP) ## release: Write koinode's OpenAPI document
	$(BIN)/python -m koinode.openapi > koinode/src/koinode/openapi.json
