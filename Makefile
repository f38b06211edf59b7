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
export FERROLB_BIN := $(target)/release/ferrolb
ifdef PROXY
ifeq ($(filter ipvs nftables,$(PROXY)),)
$(error PROXY must be ipvs or nftables)
endif
export FERROLB_PROXY := $(PROXY)
endif

.PHONY: help setup build binary image licences site release lab test test-all fmt-check lint docs unit simulate fuzz tiers lab-tier cluster-tier kernel-tier nftables-tier e2e oldest oldest-kernel migration upgrade demo bench bench-allocator bench-controller bench-passes bench-proxy bench-node bench-failover bench-arrivals bench-api-load bench-kube-proxy bench-traffic bench-connections bench-metallb fmt clean

help: ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 18

setup: ## Install what building, the demo and all tests need
	@hack/setup test

build: ## Build target/release/ferrolb (the default)
	@hack/setup build
	@$(MAKE) --no-print-directory binary
	@echo "built: $(FERROLB_BIN)"

binary:
	@hack/binary

# The version of the workspace, which is the tag of the image.
version = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
IMAGE ?= ferrolb:$(version)

image: ## Write target/ferrolb-image.tar, for `docker load` and others; IMAGE=registry.example/ferrolb:0.2.0
	@hack/setup image
	@$(MAKE) --no-print-directory binary
	@hack/image $(FERROLB_BIN) $(target)/ferrolb-image.tar $(IMAGE)

licences: ## Check the licences of all dependencies (deny.toml)
	@hack/tool cargo-deny --locked check licenses sources

site: ## Build the documents as a site in target/site
	@hack/tool mdbook build docs

release: setup licences binary ## Write the image, packages, manifests, charts and checksums of a release to target/dist; IMAGE=...
	@hack/release $(IMAGE)

# Every test is compiled in this one way: another choice of packages means other features, and compiles their dependencies again.
cargo-test := cargo test --workspace

# Setting up needs no Rust, so it runs beside the compiler.
lab:
	@hack/setup build
	@hack/setup test & built=0; $(cargo-test) --no-run --quiet || built=$$?; wait $$! && exit $$built

# The release build ends with minutes on one core. With its low priority, clippy runs then.
test: lab fmt-check ## Format, lints, unit tests and all tiers
	@nice $(MAKE) --no-print-directory lint & built=0; hack/binary || built=$$?; wait $$! && exit $$built
	@$(MAKE) --no-print-directory tiers

test-all: lab fmt-check lint docs ## The same with the long variants, and API docs, fuzzing, 500 simulated nodes, oldest, oldest-kernel and e2e
	@FERROLB_LONG=1 $(MAKE) --no-print-directory tiers simulate
	@hack/fuzz 30
	@$(MAKE) --no-print-directory oldest oldest-kernel e2e

# Each part prints its name and how long it took; SECONDS is the shell's own timer.
took := && echo "   took $$SECONDS s"

fmt-check:
	@echo "== formatting"
	@cargo fmt --all --check

lint: ## Clippy, its warnings as errors
	@echo "== clippy"
	@cargo clippy --workspace --all-targets --quiet -- -D warnings $(took)

docs: ## API documentation, its warnings as errors
	@echo "== docs"
	@RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --quiet $(took)

# The crates' own test programs.
crate-tests := $(basename $(notdir $(filter-out tests/%,$(wildcard */tests/*.rs))))
unit: ## Unit tests; those of the lab itself need root
	@echo "== unit tests"
	@$(cargo-test) --quiet --lib --bin ferrolb $(addprefix --test ,$(crate-tests) documents) $(took)

simulate: ## Let one of 500 simulated nodes crash; it takes about two minutes
	@FERROLB_NODES=500 FERROLB_ADDRESSES=10 $(cargo-test) --test simulation large_cluster -- --nocapture

fuzz: ## Feed the parsers for a short time; hack/fuzz does it for longer
	@echo "== fuzzing"
	@hack/fuzz $(took)

# The kernel tier takes longest, and its VM has one processor. So the others run beside it, and each prints its output as a whole.
tiers: lab binary ## Unit tests and the four tiers below
	@echo "== unit, lab and cluster tiers (the kernel and nftables tiers and fuzzing run beside them and print their output afterwards)"
	@log=$$(mktemp); $(MAKE) --no-print-directory --keep-going kernel-tier nftables-tier fuzz >$$log 2>&1 & \
	  others=0; $(MAKE) --no-print-directory unit lab-tier cluster-tier || others=$$?; \
	  kernel=0; wait $$! || kernel=$$?; cat $$log; rm -f $$log; exit $$((others | kernel))

lab-tier: lab binary ## Namespace tests: need root
	@echo "== lab tier"
	@$(cargo-test) --test lab_selftest --test lab $(took)

cluster-tier: lab binary ## Tests against a real control plane: need root
	@echo "== cluster tier"
	@$(cargo-test) --test cluster $(took)

kernel-tier: lab binary ## Tests with traffic through IPVS, also against a real control plane: here, or in a VM
	@echo "== kernel tier"
	@$(cargo-test) --no-run --message-format=json-render-diagnostics \
	  --test kernel --test kernel_ops --test cluster_ipvs | FERROLB_PROXY=ipvs $(lab) tests --skip nftables_only $(took)

# These modules need more of a kernel than nftables. The kernel tier runs them: the first two with both datapaths, and the others are about ARP.
in-kernel-tier := switch:: sctp:: bond:: vlan::

# The tests mostly wait, so more of them run at once than a small machine has cores.
nftables-tier: lab binary ## The same tests with the nftables datapath, which needs no VM
	@echo "== nftables tier"
	@$(cargo-test) --no-run --message-format=json-render-diagnostics --test kernel --test cluster_ipvs | \
	  FERROLB_PROXY=nftables RUST_TEST_THREADS=4 $(lab) tests $(addprefix --skip ,ipvs_only $(in-kernel-tier)) $(took)

e2e: lab binary ## A cluster of real kubelets with Flannel and with Calico, and Kubernetes' own tests: needs root; PLUGIN=calico PROXY=nftables
	@case "$(PLUGIN)" in "" | flannel | calico) ;; *) echo "PLUGIN must be flannel or calico" >&2; exit 2 ;; esac
	@hack/setup e2e
	@echo "== e2e"
	@hack/e2e
	@code=0; for proxy in $(or $(PROXY),ipvs nftables); do \
	  FERROLB_PROXY=$$proxy FERROLB_NEEDS=strict $(cargo-test) --test e2e -- --nocapture --test-threads=1 $(PLUGIN) || code=$$?; \
	  done; [ $$code = 0 ] $(took)

# Of Kubernetes 1.30, only these two programs: its kubelet and kubectl are not what the tests are about.
oldest-programs := $(addprefix target/lab/oldest/,kube-apiserver kube-controller-manager)
$(oldest-programs) &:
	@micromamba create --yes --quiet --prefix $(abspath $(@D))/conda --override-channels --channel conda-forge kubernetes-server=1.30
	@ln -f $(addprefix $(@D)/conda/bin/,$(notdir $(oldest-programs))) $(@D)

oldest: lab binary $(oldest-programs) ## The client and the controller with the oldest supported Kubernetes; needs micromamba
	@KUBEBUILDER_ASSETS=$(abspath target/lab/oldest) $(cargo-test) --test cluster -- client:: controller:: members::a_node_of $(took)

# Emulation is 25 times slower, so these stand for the kernel tier: modules, what is written and read, packets, UDP, adoption, cleanup.
oldest-kernel-tests := a_node_loads_its_modules what_is_applied_is_read_back matrix::under_external_policy_local matrix::source_ranges \
  a_client_keeps_its_endpoint_under_a_local_policy flows:: early_udp_clients a_restart_under_load cleanup_leaves_the_namespace
# The nftables datapath gets a boot of its own, in which nothing has loaded its modules.
oldest-kernel-nftables-tests := a_node_loads_its_modules matrix::source_ranges a_client_keeps_its_endpoint_under_a_local_policy \
  a_hash_gives_a_client traffic:: a_restart_under_load direct::udp_flows direct::errors

oldest-kernel: lab binary ## A part of the kernel tier on the oldest supported kernel, Debian's 5.10, in an emulated machine
	@hack/setup oldest-kernel
	@echo "== oldest kernel"
	@$(cargo-test) --no-run --message-format=json-render-diagnostics --test cold_kernel --test kernel --test kernel_ops | \
	  FERROLB_PROXY=ipvs FERROLB_NEEDS=strict $(lab) tests --oldest-kernel $(oldest-kernel-tests) $(took)
	@$(cargo-test) --no-run --message-format=json-render-diagnostics --test cold_kernel --test kernel | \
	  FERROLB_PROXY=nftables FERROLB_NEEDS=strict $(lab) tests --oldest-kernel $(oldest-kernel-nftables-tests) $(took)

migration: lab binary ## Go from the real MetalLB to ferrolb and back; building MetalLB takes five minutes
	@hack/metallb
	@$(cargo-test) --test migration -- --nocapture

upgrade: lab binary ## Go from an earlier version to this one and back, node by node, with traffic; FROM=TAG
	@hack/previous $(FROM)
	@$(cargo-test) --no-run --message-format=json-render-diagnostics --test upgrade | $(lab) tests

# The demo needs no optimisation, debug information, unwinding or extra checks, which all prolong the first run. Installing the lab is
# mostly download and building is mostly computation, so the first run does both at once.
plain := CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false
# As a setting of the profile, this would build twice what macros and the program both use.
plain += RUSTFLAGS="$${RUSTFLAGS:-} -Cpanic=abort"
demo: ## Show three nodes and a client that use the users' manifests; PROXY=ipvs
	@hack/setup build
	@echo "== ferrolb and the lab (a few minutes the first time, and then seconds)"
	@hack/setup demo & \
	  built=0; $(plain) cargo build --bins -p ferrolb -p ferrolb-tests || built=$$?; \
	  wait $$! && exit $$built
	@FERROLB_BIN=$(target)/debug/ferrolb $(lab) demo

# Shows the output of a benchmark, and adds its lines of JSON to a history.
record = { mkdir -p $(target)/bench; tee $(target)/bench/$(1).log; grep '^{' $(target)/bench/$(1).log >>$(target)/bench/$(1).jsonl; }
# These benchmarks measure FERROLB_BIN from outside, so they need no optimised build of their own.
outside := cargo bench -q --profile test --workspace --bench
# The time of the stand-in for IPVS counts in a start, so it is optimised as the kernel is.
as_the_kernel := $(foreach setting,opt-level=2 debug-assertions=false,--config profile.test.package.ferrolb-tests.$(setting))

bench: bench-allocator bench-controller bench-passes bench-proxy bench-node bench-failover bench-arrivals ## The next seven

bench-allocator: ## Measure what one more Service costs the allocator
	@hack/setup build
	@cargo bench -q -p ferrolb-controller --features testing --bench allocator | $(call record,allocator)

bench-controller: lab binary ## Measure how long many Services wait for an address, after hack/metallb with MetalLB too; FERROLB_SERVICES=500
	@$(outside) controller | $(call record,controller)

bench-passes: ## Measure what the proxy computes for a start and for a change
	@hack/setup build
	@cargo bench -q -p ferrolb-proxy --bench passes | $(call record,passes)

bench-proxy: lab ## Measure the proxy on a real kernel; FERROLB_SIZES=5000x50,70000x1
	@{ [ -e /proc/net/ip_vs ] || cargo bench -q -p ferrolb-proxy --bench kernel; \
	  cargo bench -q -p ferrolb-proxy --bench kernel --no-run --message-format=json-render-diagnostics | $(lab) tests --no-plane; } | $(call record,proxy)

bench-node: build ## Measure a node's memory, an idle minute, changes and a busy start
	@$(outside) node | $(call record,node)

bench-failover: lab binary ## Measure how long 500 addresses are gone if a node dies; FERROLB_ROUNDS=5 FERROLB_TIMER_SCALE=1
	@$(outside) failover | $(call record,failover)

bench-arrivals: lab binary ## Measure how long new Services take in a cluster, and count the writes; FERROLB_ADDRESSES=500
	@$(outside) arrivals | $(call record,arrivals)

bench-api-load: lab binary ## Count what an idle cluster of 10, 100 and 500 nodes costs its API server
	@$(outside) api_load | $(call record,api-load)

# Runs a benchmark on this kernel, with more options for cargo. What needs IPVS runs in the VM if this kernel has none.
beside-kube-proxy = export KUBEBUILDER_ASSETS=$(target)/lab/peer; \
  if [ "$(PROXY)" = nftables ]; then $(outside) $(1); else [ -e /proc/net/ip_vs ] || $(outside) $(1) $(2); \
  $(outside) $(1) --no-run --message-format=json-render-diagnostics | $(lab) tests; fi

bench-kube-proxy: lab binary ## Compare start, changes and memory with kube-proxy; PROXY=nftables FERROLB_SERVICES=1000,10000
	@hack/kube-proxy
	@$(call beside-kube-proxy,kube_proxy,$(as_the_kernel)) | $(call record,kube-proxy)

bench-traffic: lab binary ## Compare connections, latency and throughput with kube-proxy; PROXY=nftables FERROLB_SERVICES=10,10000
	@hack/kube-proxy
	@$(call beside-kube-proxy,traffic) | $(call record,traffic)

bench-connections: lab binary ## Count the connections that break when addresses move; FERROLB_CONNECTIONS=10000 FERROLB_MOVES=50
	@hack/metallb
	@FERROLB_PROXY=$(or $(PROXY),$(if $(wildcard /proc/net/ip_vs),ipvs,nftables)) $(outside) connections | $(call record,connections)

bench-metallb: lab binary ## Compare with MetalLB's speaker on the same Services; FERROLB_ADDRESSES=500 FERROLB_ROUNDS=3
	@hack/metallb
	@$(outside) metallb | $(call record,metallb)

fmt: ## Format the code
	@cargo fmt --all

clean: ## Remove everything that was built: target/
	@rm -rf target
