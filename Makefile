# make help lists the targets. To get started, you need only the first group.

# PERCENT scales the default lengths of the random runs, rounding up.
PERCENT ?= 100
ifeq ($(shell echo '$(PERCENT)' | grep -x '[1-9][0-9]*'),)
$(error PERCENT is '$(PERCENT)', but must be a positive integer, such as 10 for a tenth)
endif
scaled = $(shell echo $$((($(1) * $(PERCENT) + 99) / 100)))

GO         ?= go
PREFIX     ?= /usr/local
SBIN       ?= /sbin
FUZZTIME   ?= $(call scaled,60)s
HISTORIES  ?= $(call scaled,1800)s
OLDER      ?= $(call scaled,300)s
SEARCH     ?= $(call scaled,1200)s
SUITE      ?=
SEEDS      ?= $(call scaled,20000)
SCENARIOS  ?= $(call scaled,1000000)
CLUSTER_SEEDS ?= $(call scaled,2000)
REMOVE     ?= .
REMOVE_SEEDS ?= 2000
CHAOS      ?= $(call scaled,10)
KEYS       ?= $(call scaled,1000000)
TARGETS    ?=
PEERS      ?=
LOADS      ?=
DIVIDE     ?= 1
LIBDLM     ?= build/libdlm

# The longer runs use all rounds, and a new seed each time. To repeat one, pass the SEED it printed.
ifndef SEED
SEED := $(shell shuf -i 2-2000000000 -n 1)
endif
LONG_TEST = LOCKFS_TEST_LONG=1 LOCKFS_TEST_SEED=$(SEED) $(GO) test -count=1 -timeout 0

# Without cgo, the binary is static like a release's, so it also runs in any container. The tests use
# the same setting, and therefore share the compiled packages with it.
export CGO_ENABLED := 0

.DEFAULT_GOAL := build

## Getting started

.PHONY: build
build: ## build the static binary, build/lockfs
	$(GO) build -buildvcs=auto -o build/lockfs ./cmd/lockfs # names its commit, also where GOFLAGS says no

.PHONY: install
install: ## install into PREFIX (/usr/local), with mount.lockfs in SBIN (/sbin), where mount(8) looks for it
	@! command -v $(GO) >/dev/null || $(MAKE) build # sudo may not find Go: then what was built before is installed
	build/lockfs man build/man
	install -D -m 755 build/lockfs $(DESTDIR)$(PREFIX)/bin/lockfs
	install -d $(DESTDIR)$(SBIN) $(DESTDIR)$(PREFIX)/share/man/man1 $(DESTDIR)$(PREFIX)/share/man/man8
	ln -sfn $(PREFIX)/bin/lockfs $(DESTDIR)$(SBIN)/mount.lockfs
	install -m 644 build/man/*.1 $(DESTDIR)$(PREFIX)/share/man/man1
	install -m 644 build/man/*.8 $(DESTDIR)$(PREFIX)/share/man/man8

.PHONY: demo
demo: ## run a self-checking tour; mounts in this directory and cleans up afterward
	@examples/demo.sh

.PHONY: test
test: ## run the Go tests, and basic tests of real mounts and of the packages; installs Node.js and a few small programs
	@tests/scripts/all.sh basic

.PHONY: help
help: ## show this list
	@sed -n 's/^## \(.*\)/\1:/p; s/^\([a-z-]*\):.*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 20

## Development

.PHONY: test-all
test-all: test ## run make test, then the linters, the race detector and all other tests, as CI does; installs their tools
	@tests/scripts/all.sh rest

.PHONY: release-check
release-check: ## run make test-all and every longer run that has no result yet, or else TARGETS, and print a table; PERCENT (100) scales the random runs
	@tests/scripts/release-check.sh $(TARGETS)

.PHONY: lint
lint: ## run the linters (golangci-lint, ruff, eslint, shellcheck, actionlint, helm), including on tests, and the type checkers (mypy, tsc)
	@tests/scripts/lint.sh

.PHONY: vulncheck
vulncheck: ## look for known vulnerabilities in the code that lockfs calls; needs the network
	GOTOOLCHAIN=$$(cat cmd/packaging/go-toolchain) $(GO) run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./...

.PHONY: golden
golden: ## regenerate the golden help texts, and the lists of exported Go fields and TypeScript declarations
	$(GO) test ./cmd/cli -update
	$(GO) test ./tests/layout -run TestGolden -update

.PHONY: proto
proto: ## regenerate the .pb.go files; installs the generators (protoc as root)
	@tests/scripts/proto.sh

.PHONY: race
race: ## run the race detector with all rounds, including the simulations
	CGO_ENABLED=1 $(LONG_TEST) -race ./lockd/... ./fs/... ./cluster/... ./cmd/...

.PHONY: clean
clean: ## remove build output
	rm -rf build

## Fault injection and fuzzing

.PHONY: test-long
test-long: ## run all Go tests with all their rounds, and a new SEED; installs nothing
	$(LONG_TEST) -p 1 -run . ./...

.PHONY: chaos
chaos: ## run every workload under every fault, with 1,000 reloads, then the leader-kill, tree and inotify stress tests and the model of values; CHAOS (10) scales the rounds
	LOCKFS_CHAOS=$(CHAOS) $(LONG_TEST) -v -run . ./tests/e2e/chaos
	LOCKFS_CHAOS=$(CHAOS) $(LONG_TEST) -v -run 'TestLeaderKilled|TestTree|TestHolderSees|TestInotify|TestExclusion|TestConcurrentNameChanges|TestTakenOverUnderLoad' ./tests/e2e/cluster ./tests/e2e/posix ./tests/e2e/recovery
	$(LONG_TEST) -v -run TestValuesFollowTheModel ./tests/e2e/values -model-time $$((2 * $(CHAOS)))m

.PHONY: agreement
agreement: ## check the packages and their stand-ins against one model, with new random scenarios
	$(LONG_TEST) -v -run TestStandIns ./tests/e2e/agreement -scenarios $(call scaled,2000)
	$(LONG_TEST) -v -run . -skip TestStandIns ./tests/e2e/agreement -scenarios $(call scaled,300)

.PHONY: histories
histories: ## fuzz the state machine for HISTORIES (30m) at the newest format level and OLDER (5m) at each older one, then list unreached statements
	@tests/scripts/histories.sh $(HISTORIES) $(OLDER)

.PHONY: sim-long
sim-long: sim-cluster sim-locks ## run both simulations

.PHONY: sim-locks
sim-locks: ## run the lock simulation with SEEDS (20000) seeds
	LOCKFS_SIM_SEEDS=$(SEEDS) LOCKFS_SIM_FROM=$(SEED) $(LONG_TEST) -run TestSim -v ./lockd/internal/sim

.PHONY: scenarios
scenarios: ## check the order of requests in SCENARIOS (1000000) small random scenarios
	LOCKFS_SCENARIOS=$(SCENARIOS) LOCKFS_SCENARIOS_FROM=$(SEED) $(LONG_TEST) -run 'TestScenarios$$' -v ./lockd/internal/table

.PHONY: sim-cluster
sim-cluster: ## run the real consensus code in simulated time, with CLUSTER_SEEDS (2000) seeds of random faults
	LOCKFS_CLUSTER_SEEDS=$(CLUSTER_SEEDS) LOCKFS_CLUSTER_FIRST=$(SEED) $(LONG_TEST) -run TestRandomFaults -v ./cluster

.PHONY: sim-corrections
sim-corrections: ## check that the simulation detects the removal of each raft correction matching REMOVE (all) within REMOVE_SEEDS (2000) seeds
	LOCKFS_CLUSTER_REMOVE='$(REMOVE)' LOCKFS_CLUSTER_SEEDS=$(REMOVE_SEEDS) $(GO) test -count=1 -timeout 0 -run TestRemovedCorrections -v ./cluster

.PHONY: deadlocks
deadlocks: ## run 1000 random multi-host scenarios in simulated time, half of them without a deadlock
	LOCKFS_DEADLOCK_RUNS=$(call scaled,500) LOCKFS_DEADLOCK_FROM=$(SEED) $(LONG_TEST) -run TestRandomDeadlocks -v ./lockd

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (1m)
	@for pkg in $$($(GO) list ./...); do \
		targets=$$($(GO) test -list '^Fuzz' $$pkg) || exit 1; \
		for target in $$(echo "$$targets" | grep '^Fuzz'); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$pkg || exit 1; \
		done; \
	done

## Other kernels, real programs and installations

.PHONY: kernels
kernels: ## run the mount tests on emulated Linux 5.10, 6.1 and the latest kernel; RUN selects tests, LIMIT caps the time per kernel
	@tests/system/kernels/run.sh

.PHONY: test-releases
test-releases: ## run the mixed-version tests and the last release's manual and examples, and compare generated programs with it for SEARCH (20m); needs root
	$(LONG_TEST) -p 1 -run TestReleased ./lockd/state ./tests/e2e/cli
	$(LONG_TEST) -run . ./tests/e2e/upgrade
	$(LONG_TEST) -v -run . ./tests/e2e/compatibility -search-time $(SEARCH)

.PHONY: test-last-release
test-last-release: ## run the last release's own tests of the packages, commands and streams against this version; SUITE and RUN select tests; needs root
	$(GO) test -count=1 -timeout 0 -v -tags oldreleases -run 'TestLastRelease/($(SUITE))' ./tests/system/lastrelease -tests '$(RUN)'

.PHONY: test-watchdog
test-watchdog: ## check that --watchdog resets an emulated machine, even if the guard is killed
	@tests/e2e/fence/watchdog.sh

.PHONY: test-failover
test-failover: ## check that writes never overlap during failover in the PostgreSQL, virtlockd and service recipes, on two Debian machines; needs root
	@tests/system/failover/run.sh

.PHONY: test-ansible
test-ansible: ## run the Ansible playbook on four Debian machines, then the restore procedure with timers running; needs root
	@tests/system/ansible/run.sh

.PHONY: test-workers
test-workers: ## cycle 200 transient hosts through 20 names; each must get a lock within 5 s and be removed later; needs root and 12 minutes
	LOCKFS_TEST_WORKER_NAMES=20 $(GO) test -timeout 0 -count 1 -v -run TestWorkersComeAndGo ./tests/e2e/cluster

.PHONY: test-keys
test-keys: ## check that KEYS (1000000) keys leave no files or memory behind, even if their holders are killed; needs root
	LOCKFS_KEYS=$(KEYS) $(GO) test -count=1 -timeout 0 -v -run TestKeysLeaveNothingBehind ./tests/e2e/limits

.PHONY: test-servers
test-servers: ## run the Python package in gunicorn, uWSGI and Celery through a reload, a restart and a partition; needs root
	@tests/system/servers/run.sh

.PHONY: test-runtimes
test-runtimes: ## test the packages under the oldest and newest Python, PyPy, the newest Node.js, Bun, Deno, and Java 21 and 25; needs root and micromamba
	@tests/system/runtimes/run.sh

.PHONY: test-lvm
test-lvm: ## test the shared LVM recipe with Debian's lvmlockd on three hosts and a loop device; needs root
	@tests/system/lvm/run.sh

.PHONY: test-systemd
test-systemd: ## run the manual's commands on Debian with systemd: upgrade, reload, crash, stop and reboot while holding a lock; needs root
	@tests/system/systemd/run.sh

.PHONY: test-dist
test-dist: ## check the contents and reproducibility of make dist for this architecture
	@tests/system/packages/run.sh quick

.PHONY: test-packages
test-packages: ## do the same for both architectures, then install, upgrade and remove the packages on a fresh Debian system; needs root and podman
	@tests/system/packages/run.sh

.PHONY: test-containers
test-containers: ## follow the manual's container recipe through daemon restarts, then hand over between the examples/kubernetes daemons; needs root and podman
	@tests/system/containers/run.sh
	@tests/system/kubernetes/run.sh

.PHONY: test-manifests
test-manifests: ## validate the examples/kubernetes manifests against the Kubernetes API types
	$(GO) test -C tests/system/kubernetes -count=1 ./...

.PHONY: test-kubernetes
test-kubernetes: test-manifests ## follow examples/kubernetes on a real cluster: install, upgrade, replace every node and restore; needs root and micromamba; FAMILY=6 selects IPv6
	@tests/system/kubernetes/cluster.sh

## Benchmarks

.PHONY: bench
bench: build ## compare system call costs with go-fuse's loopback file system, then take 100,000 locks
	LOCKFS_BIN=build/lockfs tests/benchmarks/syscalls/run.sh

.PHONY: bench-peers
bench-peers: ## compare lockfs with etcd, ZooKeeper, Redis and flock(2) in one run on this machine; results go to build/peers
	tests/benchmarks/services/run.sh $(PEERS)

.PHONY: bench-failover
bench-failover: ## measure the time from a host's death until its lock has a new holder, for several session TTLs; needs root
	$(GO) test -timeout 0 -run '^$$' -bench FailOver -benchtime 5x ./tests/e2e/run

.PHONY: bench-start
bench-start: ## compare the CPU time of lockfs run with flock(1) and empty Go programs; needs root
	$(GO) test -run '^$$' -bench Start -benchtime 300x ./tests/e2e/run

.PHONY: scale
scale: build ## measure the cost of HOSTS (60) hosts, FILES (1000000) files and WAITERS (10000) waiters on one lock, and estimate it for 10,000 hosts
	LOCKFS_BIN=build/lockfs tests/benchmarks/scale/run.sh

.PHONY: limits
limits: build ## measure each limit at 10% and 100%, and fail if CPU time grows more than 15-fold; needs root; LOADS selects loads, DIVIDE (1) shrinks them
	LOCKFS_LIMITS=1 $(GO) test -count=1 -timeout 0 -v ./lockd/internal/steps
	$(GO) run ./tests/benchmarks/limits -divide $(DIVIDE) build/lockfs $(LOADS)

.PHONY: memory
memory: ## fill the default limits and compare the daemon's memory use with the manual; needs 8 GiB
	LOCKFS_LIMITS_DIVISOR=$${LOCKFS_LIMITS_DIVISOR:-1} $(GO) test -count=1 -timeout 0 -v -run TestFullLimits ./tests/e2e/limits

.PHONY: flood
flood: ## measure how much one user flooding a mount slows down another user's locks
	$(GO) test -timeout 0 -run '^$$' -bench Flood -benchtime 1x ./tests/e2e/limits

## Packaging

.PHONY: dist
dist: ## build Debian and Fedora packages, archives and images for amd64 and arm64 in build/dist
	@cmd/packaging/build.sh

.PHONY: libdlm
libdlm: ## build a libdlm.so.3 backed by lockfs in LIBDLM (build/libdlm); see fs/libdlm
	mkdir -p $(LIBDLM)
	for name in libdlm libdlm_lt; do \
		$(CC) -std=gnu11 -D_GNU_SOURCE -O2 -Wall -Wextra -Werror -fvisibility=hidden -fPIC -shared -pthread $(CPPFLAGS) $(CFLAGS) $(LDFLAGS) -I fs/libdlm \
			-Wl,-soname,$$name.so.3 -o $(LIBDLM)/$$name.so.3 fs/libdlm/*.c && \
		ln -sf $$name.so.3 $(LIBDLM)/$$name.so || exit 1; \
	done

.PHONY: man
man: build ## generate the man pages in build/man
	build/lockfs man build/man

.PHONY: picture
picture: build ## take the README's status page screenshot from real daemons; needs root and chromium
	cmd/web/picture.sh build/lockfs cmd/manual/images/status-page.png
