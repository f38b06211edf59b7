# The targets that a developer needs; `make help` lists them. A target first installs, without asking, what it needs and this
# machine lacks (hack/setup says what), but nothing that only another target needs.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := build
.NOTPARALLEL:

export PATH := $(PATH):$(HOME)/.cargo/bin:/usr/sbin:/sbin
# The allocator of rustc, jemalloc, then asks for huge pages. Page faults are expensive in a virtual machine.
export MALLOC_CONF ?= thp:always,metadata_thp:always
target := $(abspath $(or $(CARGO_TARGET_DIR),target))
lab := $(target)/debug/lab
release := $(target)/release/ferrolb
# Make passes its own default on to the parts of test-all, so only the outermost one can tell that a user chose the program.
chosen-program := $(if $(filter 0,$(MAKELEVEL)),$(FERROLB_BIN))
# Tests run the program that is built with them. What needs the release program says so below.
export FERROLB_BIN ?= $(target)/debug/ferrolb
ifdef PROXY
ifeq ($(filter ipvs nftables,$(PROXY)),)
$(error PROXY must be ipvs or nftables)
endif
export FERROLB_PROXY := $(PROXY)
endif

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):\( .*\)\{0,1\}$$/\1/p' Makefile)

help: ## List the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 18

setup: ## Install the dependencies for the build, the demo and the CI tests
	@hack/setup vm cluster

build: ## Build target/release/ferrolb (the default)
	@hack/setup build
	@$(MAKE) --no-print-directory binary
	@echo "built: $(release)"

binary:
	@hack/binary

audited: ## Build the release binary with an embedded dependency list
	@hack/setup image
	@hack/binary

# The version of the workspace, which is the tag of the image.
version = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
IMAGE ?= ferrolb:$(version)

# The processors of the image and of a release. The names of `uname -m` count too.
ARCH ?= $(shell uname -m)
comma := ,
processors = $(sort $(patsubst x86_64,amd64,$(patsubst aarch64,arm64,$(subst $(comma), ,$(ARCH)))))
binaries = $(processors:%=$(target)/%/ferrolb)

binaries:
	@$(if $(filter-out amd64 arm64,$(or $(processors),none)),$(error ARCH must be amd64, arm64 or "amd64 arm64", and not "$(ARCH)"))
	@hack/setup image $(processors)
	@for processor in $(processors); do hack/binary $$processor; done

image: binaries ## Write target/ferrolb-image.tar, for `docker load` and others; IMAGE=registry.example/ferrolb:0.3.0 ARCH="amd64 arm64"
	@hack/image $(addprefix --also ,$(wordlist 2,9,$(binaries))) $(firstword $(binaries)) $(target)/ferrolb-image.tar $(IMAGE)

licences: ## Check the licences of all dependencies (deny.toml)
	@hack/tool cargo-deny --locked check licenses sources

advisories: ## Check the dependencies against RustSec advisories; needs access to GitHub
	@hack/tool cargo-deny --locked check advisories

# Before 1.0 a new minor version may break anything, so the release type is fixed: additions and deprecations pass, and breaks fail.
# One build folder for all crates and both versions compiles their dependencies once.
BASELINE ?= bb9b6777
semver: ## Check that Rust programs written against an earlier commit still compile; BASELINE=TAG
	@hack/setup build
	@CARGO_BUILD_BUILD_DIR=$(target)/semver-checks/build hack/tool cargo-semver-checks semver-checks --baseline-rev $(BASELINE) --release-type minor --default-features \
	  $(addprefix --package ferrolb-,api host source controller speaker proxy node)

site: ## Build the documentation site in target/site
	@hack/chart --check
	@hack/tool mdbook build docs

chart: ## Generate the manual's tables and chart from the benchmark results
	@hack/chart

release: licences binaries ## Write the image, packages, manifests, charts and checksums of a release to target/dist; IMAGE=... ARCH=...
	@hack/setup cluster packages $(processors)
	@hack/release $(IMAGE) $(processors)

test: ## Run the format check, lints, unit tests and namespace traffic tests; it ends with a summary
	@hack/test quick

test-more: ## Run the rest of CI: the script linters, IPVS in a VM, and the tests with a control plane
	@hack/test more

test-all: ## Run test, test-more and the other suites in CONTRIBUTING.md; it takes hours
	@hack/test all

# The parts of these three follow. Every test is compiled in this one way: another choice of packages means other features, and
# compiles their dependencies again.
cargo-test := cargo test --workspace
# The test programs with these names, for `lab tests`.
programs = $(cargo-test) --no-run --quiet --message-format=json-render-diagnostics $(addprefix --test ,$(1))

# Setting up needs no Rust, so it runs beside the compiler. Without root, a test whose tool is missing says that it did not run.
lab: ## Build the tests and the binary under test
	@hack/setup build
	@{ hack/setup test || [ $$(id -u) != 0 ]; } & built=0; $(cargo-test) --no-run --quiet || built=$$?; wait $$! && exit $$built

plane: lab
	@hack/setup cluster

vm: lab ## Build the tests and the VM kernel
	@hack/setup vm

fmt-check: ## Check the formatting
	@cargo fmt --all --check

# With a folder of its own, it does not keep cargo from starting tests.
lint: ## Run Clippy with warnings as errors
	@nice cargo clippy --target-dir $(target)/clippy --workspace --all-targets --quiet -- -D warnings

lint-scripts: ## Run ShellCheck, Ruff and mypy
	@hack/lint

docs: ## Build the API documentation with warnings as errors
	@RUSTDOCFLAGS="-D warnings" cargo doc --target-dir $(target)/clippy --workspace --no-deps --document-private-items --quiet

# The crates' own test programs. One reads forty megabytes of hostile YAML, so it is a long variant.
crate-tests := $(filter-out $(if $(FERROLB_LONG),,memory),$(basename $(notdir $(filter-out tests/%,$(patsubst %/main.rs,%,$(wildcard */tests/*.rs */tests/*/main.rs))))))
unit: ## Run the unit and property tests, and replay the fuzz corpora
	@$(cargo-test) --no-fail-fast --lib --bin ferrolb $(addprefix --test ,$(crate-tests) documents)
	@$(cargo-test) --test no_harm tests::

# Tests in namespaces mostly wait, so more of them run at once than a small machine has cores.
lab-tier nftables-tier cluster-tier: export RUST_TEST_THREADS ?= 4
ipvs-tier: export RUST_TEST_THREADS ?= 3
# The programs of Kubernetes live for seconds here, and would spend much of that collecting garbage.
cluster-tier cluster-manual cluster-nftables cluster-ipvs oldest: export GOGC ?= 400

lab-tier: lab ## Test announce-only agents in network namespaces
	@$(call programs,lab_selftest lab) | FERROLB_PROXY=nftables hack/as-root $(lab) tests --no-plane --tier lab

# These modules need more of a kernel than nftables. ipvs-tier runs them: the first two with both datapaths, and the others are about ARP.
in-ipvs-tier := switch:: sctp:: bond:: vlan::

nftables-tier: lab ## Test the nftables datapath with real traffic
	@$(call programs,kernel) | FERROLB_PROXY=nftables hack/as-root $(lab) tests --no-plane $(addprefix --skip ,ipvs_only $(in-ipvs-tier))

ipvs-tier: vm ## Test the IPVS datapath with real traffic, on this host or in a VM
	@$(call programs,kernel kernel_ops) | FERROLB_PROXY=ipvs $(lab) tests --no-plane --skip nftables_only

cluster-tier: plane ## Test the controller, the installation and announce-only agents with a real control plane; needs root
	@$(cargo-test) --test cluster -- --skip manual::

# Two real kubelets and their pods starve beside three more control planes.
cluster-manual: plane ## Test the documented commands with real kubelets; needs root
	@$(cargo-test) --test cluster manual::

cluster-nftables: plane ## Test nftables traffic with a real control plane
	@$(call programs,cluster_ipvs) | FERROLB_PROXY=nftables $(lab) tests --skip ipvs_only

cluster-ipvs: plane vm ## Test IPVS traffic with a real control plane
	@$(call programs,cluster_ipvs) | FERROLB_PROXY=ipvs $(lab) tests --skip nftables_only

differential-nftables: plane ## Compare nftables with the real kube-proxy under random changes; FERROLB_CHANGES=30 FERROLB_SEED=1
	@$(call programs,differential) | FERROLB_PROXY=nftables $(lab) tests --timeout 14400

differential-ipvs: plane vm ## Compare IPVS with the real kube-proxy under random changes
	@$(call programs,differential) | FERROLB_PROXY=ipvs $(lab) tests --timeout 14400

differential: ## Compare both datapaths with kube-proxy, using 2,000 changes and a new seed
	@FERROLB_CHANGES=2000 FERROLB_SEED=$$RANDOM RUST_TEST_NOCAPTURE=1 $(MAKE) --no-print-directory --keep-going differential-nftables differential-ipvs

# A random range of $(1) seeds. Consecutive seeds cover the cluster sizes, forwarding modes, L2 and BGP evenly.
new-seeds = $(shell first=$$((RANDOM * 32768 + RANDOM)); echo $$first-$$((first + $(1) - 1)))
# Runs the chaos test with datapath $(1), and with $(2) new seeds unless FERROLB_SEEDS is set.
run-chaos = $(call programs,chaos) | FERROLB_PROXY=$(1) FERROLB_SEEDS=$(or $(FERROLB_SEEDS),$(call new-seeds,$(2))) \
  FERROLB_BIN=$(abspath $(or $(chosen-program),$(release))) FERROLB_NEEDS=strict RUST_TEST_NOCAPTURE=1 $(lab) tests --no-plane --timeout 86400 clients_are_served

chaos: lab $(if $(filter nftables,$(PROXY)),,vm) $(if $(chosen-program),,binary) ## Inject random overlapping faults and check the effect on clients; PROXY=nftables FERROLB_SEEDS=1-20,35 FERROLB_JOBS=6
	@code=0; \
	  [ "$(PROXY)" = ipvs ] || $(call run-chaos,nftables,40) || code=$$?; \
	  [ "$(PROXY)" = nftables ] || $(call run-chaos,ipvs,5) || code=$$?; \
	  exit $$code

# It runs the unoptimised program beside other tests, so all its times are doubled.
chaos-short: lab ## Run the start of one chaos seed, and test the chaos oracle
	@$(call programs,chaos) | FERROLB_PROXY=nftables FERROLB_SLOW=2 FERROLB_SEEDS=192 FERROLB_ROUNDS=1 $(lab) tests --no-plane

# Runs the comparison with datapath $(1), with $(2) new seeds unless FERROLB_SEEDS is set.
run-no-harm = $(call programs,no_harm) | FERROLB_PROXY=$(1) FERROLB_SEEDS=$(or $(FERROLB_SEEDS),$(call new-seeds,$(2))) GOGC=400 \
  FERROLB_BIN=$(abspath $(or $(chosen-program),$(release))) FERROLB_NEEDS=strict RUST_TEST_NOCAPTURE=1 $(lab) tests --timeout 86400 ferrolb_keeps

no-harm: plane $(if $(filter nftables,$(PROXY)),,vm) $(if $(chosen-program),,binary) ## Fail if ferrolb breaks sessions that MetalLB with kube-proxy keeps; PROXY=nftables FERROLB_SEEDS=1-20,35 FERROLB_JOBS=4
	@hack/metallb
	@code=0; \
	  [ "$(PROXY)" = ipvs ] || $(call run-no-harm,nftables,30) || code=$$?; \
	  [ "$(PROXY)" = nftables ] || $(call run-no-harm,ipvs,5) || code=$$?; \
	  exit $$code

kernel-tier: ipvs-tier cluster-ipvs

tiers: unit lab-tier nftables-tier cluster-tier cluster-manual cluster-nftables kernel-tier

# These test what is shipped, or measure it.
image-test packages-test long e2e oldest-kernel migration bench bench-%: export FERROLB_BIN = $(release)

image-test: plane audited ## Test the release image with a real kubelet; needs root
	@$(cargo-test) --test shipped --test cluster -- image:: containers::

packages-test: lab audited ## Install and remove the deb and the rpm; needs root
	@hack/setup packages
	@$(cargo-test) --test shipped packages::

page-test: lab ## Test the web UI in Chromium; needs root
	@hack/setup page
	@$(cargo-test) --test shipped page::

alerts-test: lab ## Test the alerts and the dashboard with promtool
	@hack/setup alerts
	@$(cargo-test) --test shipped alerts::

fuzz: ## Fuzz each parser for 30 s; hack/fuzz does it for longer
	@hack/fuzz 30

long: binary ## Run the tests with the release binary and more rounds
	@FERROLB_LONG=1 PROPTEST_CASES=512 PROPTEST_RNG_SEED=$$RANDOM $(MAKE) --no-print-directory --keep-going unit lab-tier nftables-tier ipvs-tier

simulate: ## Simulate a node crash in a 500-node cluster
	@FERROLB_NODES=500 FERROLB_ADDRESSES=10 $(cargo-test) --test simulation large_cluster -- --nocapture

e2e: lab audited ## Test real kubelets with Flannel and Calico, including the upstream Kubernetes tests; needs root; PLUGIN=calico PROXY=nftables
	@case "$(PLUGIN)" in "" | flannel | calico) ;; *) echo "PLUGIN must be flannel or calico" >&2; exit 2 ;; esac
	@hack/setup e2e
	@hack/e2e
	@code=0; for proxy in $(or $(PROXY),ipvs nftables); do \
	  other=ipvs; [ $$proxy = nftables ] || other=nftables; \
	  FERROLB_PROXY=$$proxy FERROLB_NEEDS=strict $(cargo-test) --test e2e -- --nocapture --test-threads=1 --skip $${other}_only $(PLUGIN) || code=$$?; \
	  done; exit $$code

installers: lab $(if $(chosen-program),,audited) ## Test the documented commands on kubeadm and minikube, alongside MetalLB; needs root; FERROLB_SCENARIOS=round-trip
	@hack/setup machines
	@$(if $(findstring upgrade,$(or $(FERROLB_SCENARIOS),upgrade)),hack/previous $(FROM))
	@FERROLB_BIN=$(abspath $(or $(chosen-program),$(release))) FERROLB_NEEDS=strict $(cargo-test) --test installers -- --nocapture

oldest: plane ## Test the client and the controller with the oldest supported Kubernetes; needs micromamba
	@hack/setup oldest
	@KUBEBUILDER_ASSETS=$(abspath target/lab/oldest) $(cargo-test) --test cluster -- client:: controller:: members::a_node_of

# Emulation is 25 times slower, so these stand for the kernel tier: modules, what is written and read, packets, UDP, adoption, cleanup.
oldest-kernel-tests := a_node_loads_its_modules what_is_applied_is_read_back matrix::under_external_policy_local matrix::source_ranges \
  a_client_keeps_its_endpoint_under_a_local_policy flows:: early_udp_clients a_restart_under_load cleanup_leaves_the_namespace
# The nftables datapath gets a boot of its own, in which nothing has loaded its modules.
oldest-kernel-nftables-tests := a_node_loads_its_modules matrix::source_ranges a_client_keeps_its_endpoint_under_a_local_policy \
  a_hash_gives_a_client traffic:: flows:: a_restart_under_load direct::udp_flows direct::errors

oldest-kernel: lab binary ## Run part of the kernel tier on the oldest supported kernel, Debian's 5.10, in an emulator
	@hack/setup oldest-kernel
	@$(call programs,cold_kernel kernel kernel_ops) | \
	  FERROLB_PROXY=ipvs FERROLB_NEEDS=strict $(lab) tests --oldest-kernel --skip nftables_only $(oldest-kernel-tests)
	@$(call programs,cold_kernel kernel) | \
	  FERROLB_PROXY=nftables FERROLB_NEEDS=strict $(lab) tests --oldest-kernel $(oldest-kernel-nftables-tests)

listings: lab $(if $(filter nftables,$(PROXY)),,vm) ## List ferrolb's tables with the nft of Debian 11, 12 and 13; PROXY=nftables
	@hack/setup listings
	@code=0; for proxy in $(or $(PROXY),nftables ipvs); do \
	  $(call programs,listings) | FERROLB_PROXY=$$proxy FERROLB_NEEDS=strict $(lab) tests --no-plane || code=$$?; \
	  done; exit $$code

arm64: ## Test both datapaths with the arm64 release binary, on Debian's kernels in an emulator
	@hack/setup image arm64 arm64-kernel
	@hack/binary arm64
	@hack/arm64 $(target)/arm64/ferrolb

migration: plane binary ## Test migration from the real MetalLB, and rollback; building MetalLB takes five minutes
	@hack/metallb
	@$(cargo-test) --test migration -- --nocapture

FROM ?= bb9b6777
upgrade: plane vm ## Test a rolling upgrade from an earlier version, and rollback, under traffic; FROM=TAG
	@hack/previous $(FROM)
	@$(call programs,upgrade) | $(lab) tests

# The demo needs no optimisation, debug information, unwinding or extra checks, which all prolong the first run. Installing the lab is
# mostly download and building is mostly computation, so the first run does both at once.
plain := CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false
# As a setting of the profile, this would build twice what macros and the program both use.
plain += RUSTFLAGS="$${RUSTFLAGS:-} -Cpanic=abort"
demo: ## Run a demo with three nodes, a client and the example manifests; PROXY=ipvs
	@hack/setup build
	@echo "== ferrolb and the lab (a few minutes the first time, and then seconds)"
	@hack/setup demo & \
	  built=0; $(plain) cargo build --bins -p ferrolb -p ferrolb-tests || built=$$?; \
	  wait $$! && exit $$built
	@FERROLB_BIN=$(target)/debug/ferrolb $(lab) demo

# Shows the output of a benchmark, and adds its lines of JSON to a history. They all get the time of its end as `run`.
record = { mkdir -p $(target)/bench; tee $(target)/bench/$(1).log; \
  grep '^{' $(target)/bench/$(1).log | sed "s/^{/{\"run\":$$(date +%s),/" >>$(target)/bench/$(1).jsonl; }
# These benchmarks measure FERROLB_BIN from outside, so they need no optimised build of their own.
outside := cargo bench -q --profile test --workspace --bench
# The time of the stand-in for IPVS counts in a start, so it is optimised as the kernel is.
as_the_kernel := $(foreach setting,opt-level=2 debug-assertions=false,--config profile.test.package.ferrolb-tests.$(setting))

bench: bench-allocator bench-controller bench-passes bench-proxy bench-node bench-failover bench-arrivals ## Run the next eight benchmarks

bench-allocator: ## Measure the allocator's cost per additional Service
	@hack/setup build
	@cargo bench -q -p ferrolb-controller --features testing --bench allocator | $(call record,allocator)

bench-controller: plane binary ## Measure IP assignment time for many Services, including MetalLB's after hack/metallb; FERROLB_SERVICES=500
	@$(outside) controller | $(call record,controller)

bench-passes: ## Measure the proxy's computation at startup and per change
	@hack/setup build
	@cargo bench -q -p ferrolb-proxy --bench passes | $(call record,passes)

bench-proxy: vm ## Measure the proxy on a real kernel; FERROLB_SIZES=5000x50,70000x1
	@{ [ -e /proc/net/ip_vs ] || cargo bench -q -p ferrolb-proxy --bench kernel; \
	  cargo bench -q -p ferrolb-proxy --bench kernel --no-run --message-format=json-render-diagnostics | $(lab) tests --no-plane; } | $(call record,proxy)

bench-node: build ## Measure an agent's memory, idle cost, updates and startup under load
	@$(outside) node | $(call record,node)

bench-failover: bench-outage ## Run bench-outage, then measure the failover time for 500 VIPs; FERROLB_ROUNDS=5
	@$(outside) failover | $(call record,failover)

bench-outage: plane binary ## Measure how long new connections fail after a node failure; FERROLB_DEATHS=30 FERROLB_PORTS=fresh FERROLB_FORWARDING=direct
	@hack/metallb
	@FERROLB_PROXY=$(or $(PROXY),nftables) $(outside) outage | $(call record,outage)

bench-arrivals: plane binary ## Measure the setup time and API writes for new Services; FERROLB_ADDRESSES=500
	@$(outside) arrivals | $(call record,arrivals)

bench-api-load: plane binary ## Measure the API server load of idle clusters with 10, 100 and 500 nodes
	@$(outside) api_load | $(call record,api-load)

# Runs a benchmark on this kernel, with more options for cargo. What needs IPVS runs in the VM if this kernel has none.
beside-kube-proxy = export KUBEBUILDER_ASSETS=$(abspath target/lab/peer); \
  if [ "$(PROXY)" = nftables ]; then $(outside) $(1); else [ -e /proc/net/ip_vs ] || $(outside) $(1) $(2); \
  $(outside) $(1) --no-run --message-format=json-render-diagnostics | $(lab) tests; fi

bench-kube-proxy: plane vm binary ## Compare startup, updates and memory with kube-proxy; PROXY=nftables FERROLB_SERVICES=1000,10000
	@hack/kube-proxy
	@$(call beside-kube-proxy,kube_proxy,$(as_the_kernel)) | $(call record,kube-proxy)

bench-traffic: plane vm binary ## Compare connections, latency and throughput with kube-proxy; PROXY=nftables FERROLB_SERVICES=10,10000
	@hack/kube-proxy
	@$(call beside-kube-proxy,traffic) | $(call record,traffic)
	@FERROLB_PROXY=nftables $(outside) hand_back | $(call record,hand-back)

bench-packets: $(if $(chosen-program),,binary) ## Count the instructions per packet and per connection, compared with kube-proxy; FERROLB_ONLY=ipvs,kube-proxy-ipvs FERROLB_SERVICES=20
	@hack/setup packets
	@FERROLB_BIN=$(abspath $(or $(chosen-program),$(release))) $(outside) packets | $(call record,packets)

has-ipvs := $(wildcard /proc/net/ip_vs)
needs-vm := $(if $(has-ipvs),,$(filter ipvs,$(PROXY)))
bench-busy bench-dns bench-moves bench-connections: export FERROLB_PROXY := $(or $(PROXY),$(if $(has-ipvs),ipvs,nftables))

bench-busy: plane $(if $(needs-vm),vm) binary ## Compare with kube-proxy on a node with many connections; PROXY=ipvs FERROLB_CONNECTIONS=20000 FERROLB_ONLY=nat,direct
	@hack/kube-proxy
	@export KUBEBUILDER_ASSETS=$(abspath target/lab/peer); \
	  $(outside) busy $(if $(needs-vm),--no-run --message-format=json-render-diagnostics | $(lab) tests --timeout 7200) | $(call record,busy)

bench-dns: lab $(if $(needs-vm),vm) binary ## Count the queries that a CoreDNS rollout loses; PROXY=ipvs FERROLB_RATE=3000 FERROLB_ROUNDS=3
	@$(outside) dns $(if $(needs-vm),--no-run --message-format=json-render-diagnostics | $(lab) tests --no-plane) | $(call record,dns)

bench-moves: plane $(if $(needs-vm),vm) binary ## Count the connections broken by VIP moves, pauses, rollouts and reloads; PROXY=ipvs FERROLB_ROWS=moves,pauses
	@hack/metallb
	@$(outside) moves $(if $(needs-vm),--no-run --message-format=json-render-diagnostics | $(lab) tests) | $(call record,moves)

bench-connections: bench-moves ## Run bench-moves, then measure direct forwarding (DSR); FERROLB_CONNECTIONS=10000 FERROLB_MOVES=50
ifeq ($(needs-vm),)
	@$(outside) connections | $(call record,connections)
	@$(outside) steering | $(call record,steering)
else
	@echo "not run: the figures of direct forwarding, because this kernel has no IPVS"
endif

bench-bgp: plane binary ## Compare BGP with MetalLB's native speaker, using BIRD as the router; FERROLB_ADDRESSES=5000 FERROLB_ROUNDS=3
	@hack/metallb
	@FERROLB_PROXY=$(or $(PROXY),nftables) $(outside) bgp | $(call record,bgp)

bench-control-plane: plane binary ## Compare control-plane VIP downtime with keepalived; FERROLB_ROUNDS=5 FERROLB_FAULTS=100
	@hack/setup keepalived
	@$(outside) control_plane | $(call record,control-plane)

bench-probes: lab binary ## Measure the cost of readiness probes in standalone mode; FERROLB_BACKENDS=1000
	@$(outside) probes | $(call record,probes)

bench-metallb: plane binary ## Compare with MetalLB's speaker on the same Services; FERROLB_ADDRESSES=500 FERROLB_ROUNDS=3
	@hack/metallb
	@$(outside) metallb | $(call record,metallb)

fmt: ## Format the code
	@cargo fmt --all

clean: ## Remove target/; the cache in ~/.cache/ferrolb stays
	@rm -rf target
