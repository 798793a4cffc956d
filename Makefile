# One target directory outside the checkout, shared by the demo, the tests and CI.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/quorate-target

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
BIN := $(CARGO_TARGET_DIR)/debug

# cargo with a prebuilt RocksDB. Every call names the whole workspace: with -p, features of shared
# dependencies differ, and cargo would compile them a second time.
CARGO := deploy/cargo.sh
CARGO_BUILD := $(CARGO) build --workspace --bins

# The suites that are scripts test the binary QUORATE_BIN if it is given, and then build nothing.
TESTED := $(abspath $(or $(QUORATE_BIN),$(BIN)/quorate))
BUILD_UNLESS_GIVEN := $(if $(QUORATE_BIN),,$(CARGO_BUILD))

# cargo-nextest, configured in .config/nextest.toml.
NEXTEST := PATH=$$PATH:$$(command -v cargo-nextest >/dev/null || tools/install/get.sh --prefix cargo-nextest)/bin \
    $(CARGO) nextest run --workspace
# Runs the end-to-end tests that CI leaves out and whose names contain one of the words that follow.
SLOW_TESTS := $(NEXTEST) --test e2e --run-ignored only --no-capture

# See docs/reference/release-directory.md.
DIST ?= dist
PLATFORMS ?= linux-amd64 linux-arm64 darwin-amd64 darwin-arm64
COMPILED := $(or $(BINARIES),$(CARGO_TARGET_DIR)/binaries)
ARCH = $(shell dpkg --print-architecture)
# Tests keep their packages apart from a release in $(DIST).
TEST_DIST := $(CARGO_TARGET_DIR)/test-dist
# $(call build_deb,ARCH) writes the package $(call deb,ARCH).
build_deb = $(MAKE) --no-print-directory packages PLATFORMS=linux-$1 DIST=$(TEST_DIST)/$1 PACK="--fast --formats deb"
deb = $(TEST_DIST)/$1/quorate_*.deb

DENY = "$$(tools/install/get.sh cargo-deny)"

.PHONY: help demo test test-binaries test-upgrade test-upgrade-apply test-operations test-failover test-failover-matrix test-slow test-guards test-outages test-hosts test-tutorial test-releases test-recovery test-week test-recipes test-standbys test-zones test-small-third test-year test-drills test-network-faults test-cgroup2 conformance chaos-encrypted chaos-storage simulate simulate-damage simulate-zones site reference fuzz unit e2e chaos release-check verify lint lint-sources advisories fix bench bench-control-plane bench-small bench-fleet bench-network bench-node build release packages dist dist-deps test-packaging test-dist test-arm64 test-cargo-install up down clients deps

help: ## Lists the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' Makefile

# Optimizing is most of the time that our own crates take to compile, and the demo does not need it.
# Dependencies keep their profile, so the tests reuse them.
UNOPTIMIZED = $(foreach crate,$(shell sed -n 's/^name = "\(quorate.*\)"/\1/p' Cargo.lock), \
    --config profile.dev.package.$(crate).opt-level=0)

demo: deps ## Three masters, two nodes, a web application; kills the leader, then a node
	@CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
	    $(CARGO) build --workspace --bin quorate --bin quorate-demo $(UNOPTIMIZED)
	$(BIN)/quorate-demo

test: deps ## All tests; those of real processes last
	$(MAKE) --no-print-directory -j2 test-binaries clients
	$(MAKE) --no-print-directory unit simulate e2e

# One call, so that cargo can keep all cores busy.
test-binaries:
	$(CARGO_BUILD) --tests $(BUILD_FLAGS)

# More threads than CI has cores: the slowest tests wait for Raft's timers.
unit: ## Tests inside the crates; they need neither root nor Docker
	@tools/install/deps.sh --build
	$(CARGO) test --workspace --lib --bins -- --test-threads 4
	python3 -B tests/week/model_test.py
	python3 -B tests/failover/clients_test.py
	python3 -B tests/conformance/pool_test.py

e2e: clients ## Tests of the real binary: real processes, real Docker. TESTS="network:: grpc" selects
	$(CARGO) build --workspace --bin quorate --bin quorate-chaos
	$(NEXTEST) --test '*' $(TESTS)

# Where test-dist unpacks the package. Not in the home directory: some tests run it as another user.
UNPACKED := /var/tmp/quorate-test-dist

test-dist: override export QUORATE_BIN := $(UNPACKED)/usr/bin/quorate
test-dist: dist-deps clients ## Builds a release with a throw-away key; tests its Debian package under systemd, and with the end-to-end tests
	tests/dist/with-key.sh $(TEST_DIST)/key $(MAKE) --no-print-directory dist DIST=$(TEST_DIST)/release DIST_URL=http://127.0.0.1
	tests/dist/contents.sh $(TEST_DIST)/release $(UNPACKED)
	tests/dist/systemd.sh $(TEST_DIST)/release/quorate_*_$(ARCH).deb
	$(NEXTEST) --test e2e -E 'not test(fault_injection::)'
	rm -r $(UNPACKED)

test-packaging: dist-deps ## Packs and signs stand-in programs, and installs them with install.sh, apt and rpm; lints the workflow
	"$$(tools/install/get.sh actionlint)"
	tests/dist/packaging.sh

test-arm64: deps ## An arm64 master under qemu joins two amd64 masters, and leads; QUORATE_BIN and QUORATE_ARM64_BIN select
	$(if $(QUORATE_BIN),,$(call build_deb,amd64))
	$(if $(QUORATE_ARM64_BIN),,$(call build_deb,arm64))
	tests/dist/arm64.sh $(or $(QUORATE_BIN),$(call deb,amd64)) $(or $(QUORATE_ARM64_BIN),$(call deb,arm64))

test-cargo-install: deps ## Installs the last commit with 'cargo install --git', and runs a pod
	tests/dist/cargo-install.sh

# The commit of the last release.
RELEASED := 1b057ef

test-upgrade: clients ## Upgrades a cluster of the last release under load, rolls back, upgrades again, finalizes
	old=$${QUORATE_OLD_BIN:-$$(tools/install/old-release.sh $(RELEASED))}; \
	$(CARGO_BUILD); \
	QUORATE_OLD_BIN=$$old $(NEXTEST) --test e2e --run-ignored all --no-capture install::upgrade:: the_manual_works; \
	QUORATE_OLD_BIN=$$old QUORATE_BIN=$(TESTED) tests/upgrade/run.sh

test-upgrade-apply: deps ## 'quorate upgrade apply' under load, with a working and a broken release
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/upgrade/apply.sh

test-operations: deps ## Kills the leader after each step of an operation, repeats each step, and fails each step
	$(CARGO_BUILD)
	wireguard=$$(tools/install/debian.sh wireguard); \
	export PATH=$$PATH:$$wireguard/usr/bin; \
	$(NEXTEST) --test e2e --run-ignored only --success-output final masters::operations::

test-failover-matrix: deps ## Each kind of client through each fault of its master; FAULTS, ROLES and CLIENTS select
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) QUORATE_TEST_OUT=$(CHAOS_OUT)/failover tests/failover/run.sh \
	    $(if $(FAULTS),--faults $(FAULTS)) $(if $(ROLES),--roles $(ROLES)) $(if $(CLIENTS),--clients $(CLIENTS))

test-failover: test-failover-matrix ## That matrix, then Helm, kubectl rollout status and a 1 GiB kubectl cp while a master is killed every 3 s
	@tools/install/get.sh kubectl-{current,previous} helm >/dev/null
	$(CARGO_BUILD)
	$(SLOW_TESTS) masters::unnoticed:: chaos::ordinary_clients

test-slow: clients ## The Ansible role, the Puppet module, the chaos tests that take minutes, and the simulator's search for defects
	$(CARGO_BUILD)
	$(SLOW_TESTS) the_ansible_role the_puppet_module chaos::power_cuts chaos::service_flows chaos::daemons_that_die \
	    chaos::a_deaf_leader chaos::empty_and_older_disks chaos::fault_injection::
	$(NEXTEST) --test simulator --run-ignored only --no-capture

test-guards: deps ## Objects near their limits, and a flood of requests; GUARDS_SEED=... repeats a run
	$(CARGO_BUILD)
	$(SLOW_TESTS) api::guards:: api::flood::

site: ## Builds the manual as a searchable site in target/site, and checks its links
	rm -rf target/site
	deploy/site/build.sh target/site

reference: deps ## Regenerates docs/reference from the binary
	$(CARGO_BUILD)
	QUORATE_UPDATE_REFERENCE=1 $(NEXTEST) --test e2e cli::reference::

fuzz: ## Fuzzes the parsers of untrusted input for ten minutes
	fuzz/run

simulate: ## Simulates clusters under faults on all cores, for a minute; SIMULATE="--seconds 600" for its options
	@tools/install/deps.sh --build
	$(CARGO) build --workspace --bin quorate-simulator
	$(BIN)/quorate-simulator campaign $(SIMULATE)

ZONE_FAULTS ?= 20000

# $(call finds_defect,NAME,TEXT) succeeds if a campaign with that defect fails with that text.
finds_defect = { $(BIN)/quorate-simulator campaign --zones --defect $1 --from 1 --seconds 1800 --timeout 1200 --shrink-runs 0 || true; } | \
    grep '$2'

simulate-zones: ## Simulates 20,000 faults on clusters with zones, standbys and leader priorities, then finds three defects of the planner
	$(MAKE) --no-print-directory simulate SIMULATE="--zones --faults $(ZONE_FAULTS) --seconds 14400 --timeout 1200 $(SIMULATE)"
	$(call finds_defect,keep-vote,a standby has kept a vote)
	$(call finds_defect,own-links,the tolerance of masters and zones fell)
	$(call finds_defect,remove-unheard,is no longer a member)

DAMAGES ?= 2000
DAMAGE_CAMPAIGN := $(BIN)/quorate-simulator campaign --damage-only --seconds 7200

simulate-damage: ## Simulates 2,000 disk damages, then finds the write that a master loses if it trusts its log
	@tools/install/deps.sh --build
	$(CARGO) build --workspace --bin quorate-simulator
	$(DAMAGE_CAMPAIGN) --damages $(DAMAGES) $(SIMULATE)
	{ $(DAMAGE_CAMPAIGN) --defect trust-log --from 1 --count 8 --keep-going --shrink-runs 0 || true; } | \
	    grep 'FAILED: .*no lost acknowledged write'

# Fixed seeds, so that a build is comparable with the one before, and a fresh one, which is
# printed. About ten minutes; each run leaves its folder in $(CHAOS_OUT).
CHAOS_OUT ?= /tmp/quorate-chaos
CHAOS := $(TESTED) chaos run --out $(CHAOS_OUT)

chaos: deps ## Breaks clusters on purpose, and judges what clients saw
	$(BUILD_UNLESS_GIVEN)
	$(CHAOS)/kills --scenario kills --seed 1
	$(CHAOS)/pauses --scenario pauses --seed 2
	$(CHAOS)/unnoticed --scenario unnoticed --nodes 1 --seed 2
	$(CHAOS)/stalls --scenario stalls --nodes 1 --seed 2
	$(CHAOS)/planned --scenario planned --seed 3
	$(CHAOS)/partitions --scenario partitions --seed 4
	$(CHAOS)/nodes --scenario nodes --nodes 2 --seed 5
	$(CHAOS)/deaf --scenario deaf --nodes 2 --seed 5
	$(CHAOS)/docker --scenario docker --nodes 2 --seed 5
	$(CHAOS)/rolling --scenario rolling --nodes 2 --seed 5
	$(CHAOS)/network --scenario network --nodes 2 --seed 5
	$(CHAOS)/clocks --scenario clocks --nodes 2 --seed 5
	$(CHAOS)/disk --scenario disk --seed 6
	$(CHAOS)/damage --scenario damage --seed 6
	$(CHAOS)/members --scenario members --seed 7
	$(CHAOS)/findings --scenario findings --nodes 2 --seed 7
	$(CHAOS)/random --random --steps 12 --seed 8
	$(CHAOS)/fresh --random --steps 12
	$(TESTED) chaos failover --kills 5

test-outages: deps ## Outages, reboots and power cuts of three machines with real systemd, under an application
	$(CARGO_BUILD)
	$(SLOW_TESTS) install::reboot::
	$(CHAOS)/outages --scenario outages --seed 1

chaos-encrypted: deps ## The chaos scenario 'network', with WireGuard between the nodes
	$(BUILD_UNLESS_GIVEN)
	wireguard=$$(tools/install/debian.sh wireguard); \
	PATH=$$PATH:$$wireguard/usr/bin $(CHAOS)/encrypted --scenario network --nodes 2 --seed 5 --encrypt-traffic

chaos-storage: deps ## PostgreSQL on the GlusterFS of docs/reference/glusterfs.md, while its machine fails; FAULTS=20 and SEED=... select
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) QUORATE_TEST_OUT=$(CHAOS_OUT)/storage tests/storage/run.sh "$(FAULTS)" "$(SEED)"

test-hosts: deps ## The guestbook on Debian 13 with Docker 26 and 28, ufw and firewalld; HOSTS=28-ufw for one combination
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/hosts/run.sh $(HOSTS)

test-tutorial: deps dist-deps ## Follows docs/tutorial.md from bare machines, and interrupts 'quorate setup'; TUTORIAL="quickstart hold" and QUORATE_CLIENT_BIN select
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/tutorial/run.sh $(TUTORIAL)

test-releases: deps ## Two workstations deploy, fail and roll back under a client; RELEASES="team kills" and QUORATE_OLD_BIN select
	$(if $(filter adoption,$(or $(RELEASES),adoption)),old=$${QUORATE_OLD_BIN:-$$(tools/install/old-release.sh $(RELEASED))};) \
	$(or $(BUILD_UNLESS_GIVEN),true); \
	QUORATE_OLD_BIN=$${old:-} QUORATE_BIN=$(TESTED) QUORATE_TEST_OUT=$(CHAOS_OUT)/releases \
	    tests/releases/run.sh $(RELEASES)

test-recovery: deps ## Follows docs/recovery.md: destroys three machines, and rebuilds the cluster and its volumes from S3
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/recovery/run.sh

test-recipes: deps ## Backs up and restores each recipe of docs/reference/database-backups.md ten times under writes; RECIPES=sqlite selects
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/recipes/run.sh $(RECIPES)

test-week: deps ## Random steps of an operator against PostgreSQL under writes; SEEDS, STEPS and LABS select
	$(BUILD_UNLESS_GIVEN)
	tests/machines/power-cut.sh
	QUORATE_BIN=$(TESTED) QUORATE_TEST_OUT=$(CHAOS_OUT)/week tests/week/run.py \
	    $(if $(SEEDS),--seeds $(SEEDS)) $(if $(STEPS),--steps $(STEPS)) $(if $(LABS),--labs $(LABS))

test-standbys: ## Of three voters and two standbys, the leader loses power for good three times
test-zones: ## Three distant zones are lost in turn, under the Patroni example
test-small-third: ## Two servers and a distant voter of low priority, and what that needs
test-year: ## 400 days by the clock: credentials renew, backups rotate, records are collected
test-standbys test-zones test-small-third test-year: test-%: deps
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) QUORATE_TEST_OUT=$(CHAOS_OUT)/$* tests/redundancy/run.sh $*

test-drills: deps ## Follows docs/reference/drills.md with the Debian package, and kills what a fault could depend on to heal
	$(if $(QUORATE_BIN),,$(call build_deb,$(ARCH)))
	QUORATE_TEST_OUT=$(CHAOS_OUT)/drills tests/drills/run.sh $(or $(QUORATE_BIN),$(call deb,$(ARCH)))

test-network-faults: deps ## Breaks a machine's network in many ways; each must be repaired or named by 'status'
	$(CARGO_BUILD)
	$(SLOW_TESTS) network::network_faults::

test-cgroup2: deps ## Limits, OOM kills and eviction on cgroup v2, in a virtual machine
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/hosts/cgroup2.sh

conformance: deps ## Kubernetes' conformance and further tests on three machines; CONFORMANCE="regex" selects, QUORATE_TEST_RESUME=last resumes
	$(BUILD_UNLESS_GIVEN)
	QUORATE_BIN=$(TESTED) tests/conformance/run.sh "$${CONFORMANCE:-}"

release-check: ## Everything that CI does not run, one line for each part; resumes. PARTS="chaos fuzz" selects
	@tests/release-check.sh $(PARTS)

verify: lint test ## Everything that CI checks; changes no file of the checkout

lint: lint-sources ## Format, linters and type checkers of all languages, licences and bans of dependencies
	$(CARGO) clippy --workspace --all-targets --features quorate-fuzz/libfuzzer -- -D warnings

# The checks that compile nothing.
lint-sources: deps
	cargo fmt --all --check
	deploy/lint/run
	deploy/site/manual.py check
	"$$(tools/install/debian.sh promtool)" test rules deploy/monitoring/alerts_test.yaml
	$(DENY) check bans licenses sources

advisories: ## Checks dependencies against the advisory database (downloads it)
	$(DENY) check advisories

fix: ## Formats, and applies what clippy can fix by itself
	cargo fmt --all
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Benchmarks measure the release profile, without fault injection or the simulator's features.
BENCH_BUILD := QUORATE_FAULT_INJECTION=0 $(CARGO) build --workspace --exclude quorate-simulator --release --bin quorate --bin quorate-bench
BENCH_RUN := $(CARGO_TARGET_DIR)/release/quorate-bench

bench: ## The store against etcd 3.5, three members each; BENCH=... for its options
	tools/install/deps.sh --build
	tools/install/debian.sh etcd
	$(BENCH_BUILD)
	$(BENCH_RUN) store --out $(CARGO_TARGET_DIR)/bench $(BENCH)

bench-control-plane: ## Pod throughput, memory and failover against Kubernetes and Nomad; CONTROL_PLANE=... for its options
	tools/install/deps.sh --build
	tools/install/debian.sh etcd
	tools/install/get.sh kube-apiserver nomad
	$(BENCH_BUILD)
	$(BENCH_RUN) control-plane --json $(CARGO_TARGET_DIR)/bench-control-plane.json $(CONTROL_PLANE)

SMALL_CLUSTER = $(BENCH_RUN) control-plane --only kubernetes,quorate --nodes 3 --pods 100 --clients 4

bench-small: ## A small cluster against etcd and Kubernetes: idle, and on slow disks; SMALL="--rounds 3" for options
	tools/install/deps.sh --build
	tools/install/debian.sh etcd
	tools/install/get.sh kube-apiserver
	$(BENCH_BUILD)
	$(SMALL_CLUSTER) --idle-seconds 60 $(SMALL)
	$(SMALL_CLUSTER) --idle-seconds 60 --sync-ms 2 $(SMALL)
	$(SMALL_CLUSTER) --sync-ms 20 $(SMALL)
	for ms in 2 20; do \
	    $(BENCH_RUN) store --loads puts --clients 1,64 --watchers 0 --sync-ms $$ms --out $(CARGO_TARGET_DIR)/bench-small-$$ms $(SMALL); \
	done

bench-fleet: ## What 500 nodes with their own connections and 1,000 Services cost the masters; FLEET=... for its options
	tools/install/deps.sh --build
	$(BENCH_BUILD)
	$(BENCH_RUN) fleet --json $(CARGO_TARGET_DIR)/bench-fleet.json $(FLEET)

bench-network: deps ## Services against direct connections, and floating addresses; NETWORK=... for its options
	$(BENCH_BUILD)
	$(BENCH_RUN) network --json $(CARGO_TARGET_DIR)/bench-network.json $(NETWORK)

bench-node: deps ## Pod start latency against docker run, and an idle agent; BENCH_NODE=... for its options
	$(BENCH_BUILD)
	$(BENCH_RUN) node --json $(CARGO_TARGET_DIR)/bench-node.json $(BENCH_NODE)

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
