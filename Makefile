# `make demo` runs Warren with its own RabbitMQ. `make run` runs Warren for your brokers.

# This file and the scripts in .ci must work with the make 3.81 and bash 3.2 of macOS.
SHELL := /bin/bash
.DEFAULT_GOAL := help

# The Python in .python-version. The distribution's build is preferred if it can create a virtual environment, because it
# is optimized, and a default build from source, such as pyenv's, is not.
SUPPORTED := import sys; sys.exit(sys.version_info < (3, 14))
PYTHON ?= $(shell for p in python$$(cat .python-version) python3; do \
	/usr/bin/$$p -c 'import ensurepip; $(SUPPORTED)' 2>/dev/null && echo /usr/bin/$$p && break; \
	$$p -c '$(SUPPORTED)' 2>/dev/null && echo $$p && break; done)
# Without cached bytecode, every process would compile Warren and its dependencies again.
unexport PYTHONDONTWRITEBYTECODE
VENV := .venv
BIN := $(VENV)/bin
UV := $(BIN)/uv
COMPILE := $(UV) pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-emit-find-links \
	--no-header --python-version 3.14
RUNTIME := --extra machines pyproject.toml
INSTALL_RUNTIME = bash .ci/make-venv "$(PYTHON)" "$(VENV)" install requirements.txt
# Also installs the .proto compiler. A running Warren serves site/, so only a complete manual replaces it.
BUILD_MANUAL = $(INSTALL_RUNTIME) .ci/requirements-checkout.txt && \
	$(BIN)/mkdocs build --quiet --site-dir $(VENV)/site && rm -rf site && mv $(VENV)/site site
# Installs system packages that only some targets need. Requires root or passwordless sudo.
INSTALL := bash .ci/install-packages
HAS_RABBITMQ := command -v rabbitmq-server >/dev/null || [ -x /usr/sbin/rabbitmq-server ]
HAS_CHROMIUM := [ -n "$${WARREN_TEST_CHROMIUM:-}" ] || \
	command -v chromium-headless-shell chromium chromium-browser google-chrome >/dev/null
# Extra arguments for pytest: make test PYTEST_ARGS="tests/queues/lists"
PYTEST_ARGS ?=
# More workers than a small machine has cores, because tests spend much of their time waiting.
WORKERS ?= 3
# The stages to run: make release-check STAGES="messages tap"
STAGES ?=
# Extra arguments for the benchmarks: make bench BENCH_ARGS="--list"
BENCH_ARGS ?=
# Extra arguments for the scorecard: make scorecard SCORECARD_ARGS="--help"
SCORECARD_ARGS ?=

QUICK_LINTERS := lint-style lint-imports lint-markup
LINTERS := $(QUICK_LINTERS) lint-types

.PHONY: help setup runtime run demo test test-quick test-needs test-database gate gate-needs release-check
.PHONY: soak lint $(LINTERS) docs reference bench scorecard screenshots lock clean

help: ## List the targets
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  make %-13s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## Create .venv with the dependencies of Warren and its tests
	@bash .ci/make-venv "$(PYTHON)" "$(VENV)" sync requirements-dev.txt

# Installs only what runs Warren. Other packages in .venv stay.
runtime:
	@$(INSTALL_RUNTIME)

run: docs ## Run Warren for your own brokers: http://127.0.0.1:8000
	@exec $(BIN)/python manage.py up

demo: runtime ## Run Warren with its own RabbitMQ and sample traffic
	@$(HAS_RABBITMQ) || docker info >/dev/null 2>&1 || $(INSTALL) --optional rabbitmq-server
	@echo "Preparing the demo."
	@DEMO_BUILD_MANUAL='$(BUILD_MANUAL)' WARREN_DATA_DIR="$${WARREN_DATA_DIR:-var/demo}" \
		exec $(BIN)/python manage.py demo

test: setup ## Run the quick linters and tests; needs only RabbitMQ and Chromium
	@$(MAKE) --no-print-directory --keep-going --jobs=3 test-quick $(QUICK_LINTERS)

test-quick: test-needs test-database
	@$(BIN)/python -m pytest -n $(WORKERS) -m "not slow and not gate" --quiet -rfE $(PYTEST_ARGS)

# In a fresh clone, this also compiles the modules that every worker would otherwise compile at the same time.
test-database:
	@$(BIN)/python -c 'from tests.support.warren.dashboard_server import migrate_once; migrate_once()'

# Listing the stages installs no system packages.
STAGE_NEEDS := setup $(if $(filter --list,$(STAGES)),,gate-needs)

gate: $(STAGE_NEEDS) ## Run the CI gate; the same as .ci/run
	@$(BIN)/python -m tests.checks gate $(STAGES)

release-check: $(STAGE_NEEDS) ## Check this commit for a release, or resume its check; STAGES=--list shows the stages
	@$(if $(filter --list,$(STAGES)),,$(INSTALL) --optional gcc python3-dev firefox-esr)
	@$(BIN)/python -m tests.checks release $(STAGES)

soak: $(STAGE_NEEDS) ## Run the tests that mostly wait, such as the live scorecards
	@$(if $(filter --list,$(STAGES)),,$(INSTALL) --optional strace gcc python3-dev)
	@$(BIN)/python -m tests.checks soak $(STAGES)

test-needs:
	@[ -n "$${WARREN_TEST_BROKERS:-}$${WARREN_TEST_RABBITMQ:-}" ] || $(HAS_RABBITMQ) || $(INSTALL) --optional rabbitmq-server
	@$(HAS_CHROMIUM) || $(INSTALL) --optional chromium-headless-shell
	@$(HAS_CHROMIUM) || $(INSTALL) --optional chromium 2>/dev/null

# A stage fails if one of its programs is still missing.
gate-needs: test-needs
	@$(INSTALL) --optional rabbitmq-server postgresql prometheus-alertmanager nginx pgbouncer redis-server

lint: setup ## Check style, types, import rules and templates
	@$(MAKE) --no-print-directory --keep-going --jobs=2 $(if $(filter output-sync,$(.FEATURES)),--output-sync=target) $(LINTERS)

# At low priority, mypy uses the time in which the tests are waiting.
lint-types:
	@nice -n 7 $(BIN)/mypy

lint-markup:
	@$(BIN)/djlint --quiet --lint templates
	@$(BIN)/python -m tests.support.guards.markup_lines

lint-style:
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check --quiet .

lint-imports:
	@$(BIN)/lint-imports --no-cache
	@$(BIN)/python -m benchmarks --list >/dev/null

docs: ## Build the manual into site/; fails on a broken link
	@$(BUILD_MANUAL)

reference: setup ## Regenerate the manual's reference pages from the code
	@$(BIN)/python -m dashboard.reference

bench: setup ## Run the benchmarks; prints a table and writes benchmarks/results/latest.json
	@$(BIN)/python -m benchmarks $(BENCH_ARGS)

scorecard: setup gate-needs ## Score the notifications for healthy workloads and incidents (an hour)
	@$(BIN)/python -m tests.apps.scorecard $(SCORECARD_ARGS)

screenshots: setup gate-needs ## Retake the screenshots in docs/images (15 minutes)
	@$(INSTALL) --optional fonts-roboto-unhinted
	@$(BIN)/python docs/take_screenshots.py

lock: setup ## Compile the requirement files from pyproject.toml
	@$(COMPILE) $(RUNTIME) -o requirements.txt
	@$(COMPILE) $(RUNTIME) --group dev --constraints requirements.txt -o requirements-dev.txt
	@$(COMPILE) --group checkout --constraints requirements-dev.txt --no-annotate -o .ci/requirements-checkout.txt

clean: ## Remove generated files; keeps your data in var/
	@rm -rf $(VENV) site .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
