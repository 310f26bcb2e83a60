# One command per task. Everything runs in .venv, which the first command makes: `make run` with only
# what a node needs, the others with all that development needs.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
NODE   := $(VENV)/.node
STAMP  := $(VENV)/.installed
SITE   := $(VENV)/.site
# The version of every package. With LOCK=/dev/null, a new environment gets the newest ones.
LOCK   := constraints.txt
# Apart, as an environment that sees this checkout would run its sources.
COMPILED := .apart/compiled
WHEEL    := .apart/wheel
# A build leaves a file whose name has the checksum of its sources. Their times would not show a deleted one.
CHECKSUM := $(firstword $(shell PATH="$$PATH:/usr/bin:/bin"; find pyproject.toml setup.py cluster flo \
	-type f ! -name '.*' ! -path '*/__pycache__/*' -exec cksum {} + | LC_ALL=C sort | cksum))
BUILT    := $(COMPILED)/.built-$(CHECKSUM)-O
CURRENT  := $(wildcard $(BUILT)$(or $(FLO_OPTIMIZE),*))
WANTED   := $(BUILT)$(or $(FLO_OPTIMIZE),1)
# FLO_OPTIMIZE=0 makes a build that is good only for tests.
FAST     := $(filter-out $(BUILT)0,$(CURRENT))
# This checkout with the compiled packages in place of its sources. The benches in the wheel may be older.
CHECKED  := .apart/checked
IN_CHECKED = PYTHONPATH=$(CURDIR)/$(CHECKED) $(abspath $(BIN))
# Half as many again as there are processors, since most tests wait for disks and elections. Idle workers go on with
# what is left of others. At most 8, since each one starts clusters that share the memory and one disk.
WORKERS ?= $(shell cores=`getconf _NPROCESSORS_ONLN`; echo $$((cores > 5 ? 8 : (3 * cores + 1) / 2)))
PARALLEL = --numprocesses $(WORKERS) --dist worksteal
# If pytest finds the plugins itself, each worker rewrites the assertions of their packages, Flo's among them.
PLUGINS  = --disable-plugin-autoload -p xdist -p asyncio -p timeout -p hypothesispytest -p flo.pytest_plugin
# Files are handed out in a fixed order, and one worker runs all tests of a file, from top to bottom.
FIXED    = --numprocesses $(WORKERS) --dist loadfile --no-loadscope-reorder $(PLUGINS) --brief

# Nodes and pytest's workers are many processes: none shall compile what another one has compiled.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help run compile run-compiled test test-quick test-extended test-all unit check lint types format lock release generate site pytest docs compiled-pytest compiled-checks simulate chaos accounts run-accounts event-accounts ironflow-accounts sourcing-accounts redis-libraries bench performance clean

help: ## show this list
	@grep -E '^[a-z-]+:.*## ' Makefile | sed -E 's/^([a-z-]+):.*## (.*)/  make \1\t\2/' | expand -t 25

define new_enough
@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
	|| { echo "Flo needs Python 3.11 or newer; $(PYTHON) is older. Try: make $(MAKECMDGOALS) PYTHON=python3.12"; exit 1; }
endef

# An environment keeps its Python: made again by another one, it would mix the libraries of both.
define install
@echo "installing into $(VENV) ..."
@$(BIN)/pip --version >/dev/null 2>&1 || $(PYTHON) -m venv $(VENV)
@$(BIN)/pip install --quiet --disable-pip-version-check --constraint $(LOCK) --editable '$(1)'
endef

$(NODE): pyproject.toml setup.py
	$(new_enough)
	@$(PYTHON) -I flo/cli/up/ports.py $(ARGS)
	$(call install,.[cel])
	@touch $(NODE)

$(STAMP): pyproject.toml setup.py constraints.txt
	$(new_enough)
	$(call install,.[dev])
	@touch $(NODE) $(STAMP)

$(SITE): pyproject.toml constraints.txt
	$(new_enough)
	$(call install,.[site])
	@touch $@

run: $(NODE) ## start a three-node cluster on this machine, compiled if that build is current (ARGS="--base-port 9100")
ifeq ($(FAST),)
	@echo "interpreted nodes$(if $(wildcard $(COMPILED)/.built-*), (the compiled build is $(if $(CURRENT),not optimized,out of date))):" \
		"after 'make compile', which takes a few minutes, they serve about twice as much"
	@$(BIN)/flo up $(ARGS)
else
	@$(COMPILED)/bin/flo up $(ARGS)
endif

# pip shows what setup.py says only among thousands of other lines.
$(WANTED):
	$(new_enough)
	@echo "compiling into $(COMPILED), which takes a few minutes ..."
	@rm -rf $(WHEEL) && mkdir -p $(WHEEL) && $(PYTHON) -m venv --clear $(COMPILED)
	@FLO_COMPILE=1 $(COMPILED)/bin/pip wheel --verbose --disable-pip-version-check --no-deps --wheel-dir $(WHEEL) . 2>&1 \
		| tee $(WHEEL)/log | grep --line-buffered '^ *flo: '; \
		test -f $(WHEEL)/*.whl || { tail -n 40 $(WHEEL)/log; echo "compiling failed; all output is in $(WHEEL)/log"; exit 1; }
	@$(COMPILED)/bin/pip install --quiet --disable-pip-version-check --constraint $(LOCK) "$$(echo $(WHEEL)/*.whl)[cel]"
	@touch $@

compile: $(or $(FAST),$(WANTED)) ## compile the server, which then needs about half the CPU time

run-compiled: compile ## compile if necessary, and start the cluster
	@$(COMPILED)/bin/flo up $(ARGS)

# The PATH has no program of the system, so that no test of this tier comes to depend on one.
test: $(STAMP) ## the quick tests of every area, which need only Python: about 4 minutes
	@PATH="$(abspath $(BIN))" $(BIN)/pytest --tier quick $(FIXED) $(ARGS)

test-quick: test

test-extended: $(STAMP) ## what CI adds: slower tests, earlier releases, other clients, a browser, chaos
	@$(BIN)/pytest --tier extended $(FIXED) $(ARGS)

test-all: $(STAMP) $(SITE) ## all tests on both builds, in random order; resumes (SHARDS="redis web", BUILD=compiled, SEED=42)
	@$(BIN)/python -m scripts.run_shards $(SHARDS) $(if $(BUILD),--build $(BUILD)) $(if $(SEED),--seed $(SEED)) \
		-- $(ARGS)

check: lint types ## lint, formatting, types, import contracts

lint: $(STAMP)
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/lint-imports --no-cache

types: $(STAMP)
	@$(BIN)/mypy --no-error-summary

format: $(STAMP) ## format the tree
	@$(BIN)/ruff check --fix-only --quiet .
	@$(BIN)/ruff format .

lock: $(STAMP) ## bring constraints.txt in line with pyproject.toml (ARGS=--upgrade for the newest versions)
	@$(BIN)/pip install --quiet --disable-pip-version-check 'uv>=0.13,<1'
	@$(BIN)/uv pip compile --quiet --universal --python-version 3.11 --all-extras --no-annotate \
		--custom-compile-command 'make lock' --output-file constraints.txt pyproject.toml $(ARGS)

release: $(STAMP) ## write this version's compatibility list and stored data, which closes its level
	@$(BIN)/python -m scripts.release $(ARGS)

generate: $(STAMP) ## write the generated files: flo/sync, the blocking context, the reference pages, alerts and dashboard
	@$(BIN)/python -m scripts.generate_sync
	@$(BIN)/python -m scripts.generate_redis_commands
	@$(BIN)/python -m scripts.generate_ironflow_table
	@$(BIN)/python -m scripts.generate_monitoring
	@$(BIN)/python -m scripts.reference

site: $(SITE) ## build the manual as a website in build/site
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build
	@echo "built build/site; to read it: $(BIN)/mkdocs serve"

pytest: $(STAMP) ## any tests (ARGS=tests/resp); --long adds long runs, fresh seeds and more examples
	@$(BIN)/pytest $(PARALLEL) $(ARGS)

unit: $(STAMP) ## unit and property tests alone, with fewer examples
	@$(BIN)/pytest tests/unit tests/property --hypothesis-profile quick $(PARALLEL) $(ARGS)

docs: $(STAMP) ## run every example and command of the documentation
	@$(BIN)/pytest tests/docs --long $(PARALLEL) $(ARGS)

$(CHECKED)/.made: $(STAMP) $(or $(CURRENT),$(WANTED)) $(wildcard $(shell git ls-files --cached --others --exclude-standard 2>/dev/null))
	@rm -rf $(CHECKED) && mkdir $(CHECKED)
	@$(BIN)/python -m zipfile -e $(WHEEL)/*.whl $(CHECKED)
	@rm -rf $(CHECKED)/bench
	@tar -c --exclude='./.*' --exclude=./build --exclude=./cluster --exclude=./flo --exclude=__pycache__ . \
		| tar -x -C $(CHECKED)
	@cp -R .ci .dockerignore .github .gitignore $(CHECKED)
	@# Tests of earlier releases read the history.
	@if history=$$(git rev-parse --absolute-git-dir 2>/dev/null); then echo "gitdir: $$history" >$(CHECKED)/.git; fi
	@touch $@

compiled-pytest: $(CHECKED)/.made ## every protocol and the server's units on a compiled build, or the tests in ARGS
	@cd $(CHECKED) && $(IN_CHECKED)/pytest $(if $(ARGS),$(PARALLEL) $(ARGS),--tier compiled $(FIXED))

compiled-checks: $(CHECKED)/.made ## all tests of nodes on it, an hour of simulation, and faults for long (MINUTES=15)
	@cd $(CHECKED) && $(IN_CHECKED)/pytest $(PARALLEL) \
		tests/unit tests/integration tests/simulation tests/chaos/test_chaos.py
	@cd $(CHECKED) && $(IN_CHECKED)/python -m tests.simulation --seeds $(or $(SEEDS),1500) --jobs 2
	@cd $(CHECKED) && $(IN_CHECKED)/pytest tests/chaos --long -k test_for_minutes --minutes $(or $(MINUTES),15)

simulate: $(STAMP) ## simulated clusters from fresh seeds (SEEDS=1000, JOBS=2, ONLY=runs, SEED=42 to replay one)
	@$(BIN)/python -m tests.simulation $(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),200) --jobs $(or $(JOBS),1)) \
		$(if $(ONLY),--only $(ONLY))

chaos: $(STAMP) ## real nodes under faults, and a verdict (MINUTES=15, SEED=42 for the same faults, ARGS="--faults kill")
	@$(BIN)/flo chaos --duration $(or $(MINUTES),15)m $(if $(SEED),--seed $(SEED)) $(ARGS)

accounts: $(STAMP) ## the same for queues, streams and groups alone: every delivery is accounted for (MINUTES=15, SEED=42)
	@$(BIN)/pytest tests/chaos/test_accounts.py --long -k test_for_minutes --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

run-accounts: $(STAMP) ## the same for durable functions, whose workers fail too (MINUTES=15, SEED=42)
	@$(BIN)/pytest tests/chaos/test_run_accounts.py --long -k test_for_minutes --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

event-accounts: $(STAMP) ## the same for events, schedules and workflows; engines fail and clocks jump too (MINUTES=15, SEED=42)
	@$(BIN)/pytest tests/chaos/test_event_accounts.py --long -k test_for_minutes --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

ironflow-accounts: $(STAMP) ## the same for Ironflow's SDK: workers, an endpoint, buckets and watches (MINUTES=15, SEED=42)
	@$(BIN)/pytest tests/chaos/test_ironflow_accounts.py --long -k test_for_minutes --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

sourcing-accounts: $(STAMP) ## the same for entities, projections, subscriptions and streaming workers (MINUTES=15, SEED=42)
	@$(BIN)/pytest tests/chaos/test_sourcing_accounts.py --long -k test_for_minutes --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

redis-libraries: $(STAMP) ## Celery, RQ, BullMQ and other libraries for Redis, also when their own node is killed
	@$(BIN)/pytest --long tests/compat/test_redis_libraries.py tests/compat/test_redis_apps.py \
		tests/compat/test_redis_js_libraries.py $(ARGS)

bench: $(STAMP) ## measure this machine, against a cluster that it starts (ARGS="--help" lists what else there is)
	@$(BIN)/python -m bench $(or $(ARGS),run)

performance: $(STAMP) compile ## measure and write the performance page; needs an idle machine, and resumes (ARGS=--help)
	@$(BIN)/python -m bench.performance $(ARGS)

clean: ## remove virtual environments, builds and caches
	rm -rf $(VENV) .apart build .mypy_cache .pytest_cache .ruff_cache .hypothesis *.egg-info
