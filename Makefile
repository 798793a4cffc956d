# One target directory outside the checkout, shared by the demo, the tests and CI.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/quorate-target

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
BIN := $(CARGO_TARGET_DIR)/debug

CARGO := deploy/cargo.sh
CARGO_BUILD := $(CARGO) build --workspace --bins
NEXTEST := $(CARGO) nextest run --workspace

# Only from the command line: some systems set NAME in the environment. The shell splits ARGS into words, and expands nothing.
NAME :=
ARGS :=
export NAME ARGS
WITH_WORDS := set -f;

# See docs/reference/release-directory.md.
DIST ?= dist
PLATFORMS ?= linux-amd64 linux-arm64 darwin-amd64 darwin-arm64
COMPILED := $(or $(BINARIES),$(CARGO_TARGET_DIR)/binaries)

.PHONY: help demo test test-binaries unit e2e simulate suite test-package release-check bench verify lint lint-sources fix \
    reference site build release packages dist up down clients deps dist-deps

help: ## Lists the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' Makefile

# Optimizing is most of the time that our own crates take to compile, and the demo does not need it.
# Dependencies keep their profile, so the tests reuse them.
UNOPTIMIZED = $(foreach crate,$(shell sed -n 's/^name = "\(quorate.*\)"/\1/p' Cargo.lock), \
    --config profile.dev.package.$(crate).opt-level=0)

demo: deps ## Three masters, two nodes, a web application; kills the leader, then a node
	@CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
	    $(CARGO) build --workspace --bin quorate --bin quorate-demo $(UNOPTIMIZED)
	$(BIN)/quorate-demo

test: deps ## The tests that CI runs; those of real processes last
	$(MAKE) --no-print-directory -j2 test-binaries clients
	$(MAKE) --no-print-directory unit simulate e2e

# One call, so that cargo can keep all cores busy.
test-binaries:
	$(CARGO_BUILD) --tests $(BUILD_FLAGS)

# More threads than CI has cores: the slowest tests wait for Raft's timers.
unit: ## Tests inside the crates; they need neither root nor Docker. CRATE=controllers and TESTS=word select
	@tools/install/deps.sh --build
	$(CARGO) test $(if $(CRATE),-p quorate-$(CRATE),--workspace --bins) --lib -- --test-threads 4 $(TESTS)
	$(if $(CRATE)$(TESTS),,for test in tests/*/*_test.py; do PYTHONPATH=tests/machines python3 -B $$test; done)

e2e: clients ## Tests of the real binary: real processes, real Docker. TESTS="network:: grpc" selects
	$(CARGO) build --workspace --bin quorate --bin quorate-chaos
	$(NEXTEST) --test '*' $(TESTS)

simulate: ## Simulates clusters under faults on all cores, for a minute; SIMULATE="--seconds 600" for its options
	@tools/install/deps.sh --build
	$(CARGO) build --workspace --bin quorate-simulator
	$(BIN)/quorate-simulator campaign $(SIMULATE)

suite: ## One of the suites that CI does not run: NAME=week ARGS="--seeds 1". PACKAGE and SYSTEM choose what it tests
	@$(WITH_WORDS) tests/suites.sh run "$$NAME" $$ARGS

test-package: ## Builds the optimized package, and runs one scenario of each scripted suite on it; resumes. PARTS selects
	@tests/suites.sh package $(PARTS)

release-check: ## All suites, on the optimized package; resumes. PARTS="chaos fuzz" selects
	@tests/suites.sh release-check $(PARTS)

bench: ## One benchmark: NAME=store, control-plane, small, fleet, network or node; ARGS for its options
	@$(WITH_WORDS) tools/bench.sh "$$NAME" $$ARGS

site: ## Builds the manual as a searchable site in target/site, and checks its links
	rm -rf target/site
	deploy/site/build.sh target/site

reference: deps ## Regenerates docs/reference from the binary
	$(CARGO_BUILD)
	QUORATE_UPDATE_REFERENCE=1 $(NEXTEST) --test e2e cli::reference::

verify: lint test ## Everything that CI checks; changes no file of the checkout

lint: lint-sources ## Format, linters and type checkers of all languages, licences and bans of dependencies
	$(CARGO) clippy --workspace --all-targets --features quorate-fuzz/libfuzzer -- -D warnings

# The checks that compile nothing.
lint-sources: deps
	cargo fmt --all --check
	deploy/lint/run
	deploy/site/manual.py check
	"$$(tools/install/debian.sh promtool)" test rules deploy/monitoring/alerts_test.yaml
	"$$(tools/install/get.sh cargo-deny)" check bans licenses sources

fix: ## Formats, and applies what clippy can fix by itself
	cargo fmt --all
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged

build: ## Builds the binary
	tools/install/deps.sh --build
	$(CARGO_BUILD)
	@echo "Built $(BIN)/quorate"

release: ## Builds the binaries for servers; compiles RocksDB from source
	tools/install/deps.sh --build
	env -u ROCKSDB_LIB_DIR QUORATE_COMMIT=$$(git describe --always --dirty --abbrev=7 --exclude '*' || echo unknown) \
	    cargo build --locked --release --package quorate
	@echo "Built $(CARGO_TARGET_DIR)/release/quorate"

packages: dist-deps ## Writes unsigned packages, tarballs and a container image to dist/; PLATFORMS=linux-amd64 selects
	$(if $(BINARIES),,deploy/package/compile.sh "$(COMPILED)" $(PLATFORMS))
	deploy/package/pack.sh $(PACK) "$(COMPILED)" "$(DIST)" $(PLATFORMS)

# The quick steps come first, so that they cannot fail after hours of compiling.
dist: dist-deps ## Writes the signed release directory to dist/; needs DIST_URL and DIST_KEY
	deploy/package/sign.sh --check "$${DIST_URL:-}"
	[ ! -e "$(DIST)/docs/index.html" ] || rm -r "$(DIST)/docs"
	deploy/site/build.sh "$(DIST)/docs"
	$(MAKE) --no-print-directory packages
	deploy/package/sign.sh "$(DIST)" "$$DIST_URL"

dist-deps:
	@tools/install/deps.sh --dist

up: deps ## Builds, and starts a local cluster of three masters and two nodes
	$(CARGO_BUILD)
	$(BIN)/quorate up

down: ## Stops the cluster that 'make up' started
	$(BIN)/quorate down

# QUORATE_CHROMIUM names a browser to use instead of Debian's.
clients:
	@tools/install/deps.sh --etcd
	@[ -n "$${QUORATE_CHROMIUM:-}" ] || tools/install/deps.sh --browser
	@tools/install/get.sh ansible docker-compose grpcurl helm kubectl-{current,previous} python-{browser,client,grpc} \
	    kube-apiserver prometheus seaweedfs traefik >/dev/null
	@tools/install/compose-images.sh >/dev/null

deps:
	@tools/install/deps.sh
