# make help lists the targets. A visitor needs only those of the first group.

GO         ?= go
PREFIX     ?= /usr/local
SBIN       ?= /sbin
FUZZTIME   ?= 1m
HISTORIES  ?= 30m
OLDER      ?= 5m
SEEDS      ?= 20000
CLUSTER_SEEDS ?= 2000
REMOVE     ?= .
CHAOS      ?= 10
PEERS      ?=
LOADS      ?=
DIVIDE     ?= 1
LIBDLM     ?= build/libdlm

.DEFAULT_GOAL := build

## Everybody

.PHONY: build
build: ## the binary, build/lockfs
	$(GO) build -buildvcs=auto -o build/lockfs ./cmd/lockfs # names its commit, also where GOFLAGS says no

.PHONY: install
install: ## into PREFIX (/usr/local), and mount.lockfs into SBIN (/sbin), where mount(8) looks for it
	@! command -v $(GO) >/dev/null || $(MAKE) build # sudo may not find Go: then what was built before is installed
	build/lockfs man build/man
	install -D -m 755 build/lockfs $(DESTDIR)$(PREFIX)/bin/lockfs
	install -d $(DESTDIR)$(SBIN) $(DESTDIR)$(PREFIX)/share/man/man1 $(DESTDIR)$(PREFIX)/share/man/man8
	ln -sfn $(PREFIX)/bin/lockfs $(DESTDIR)$(SBIN)/mount.lockfs
	install -m 644 build/man/*.1 $(DESTDIR)$(PREFIX)/share/man/man1
	install -m 644 build/man/*.8 $(DESTDIR)$(PREFIX)/share/man/man8

.PHONY: demo
demo: ## a tour that checks itself; mounts in this directory and leaves nothing behind
	@examples/demo.sh

.PHONY: test
test: ## the checks and tests, as CI: installs what they need (as root), allows no skips
	@tests/all.sh

.PHONY: help
help: ## this list
	@sed -n 's/^## \(.*\)/\1:/p; s/^\([a-z-]*\):.*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 20

## While you change the code

.PHONY: lint
lint: ## golangci-lint with .golangci.yml: go vet, staticcheck, gofmt and unhandled errors, in tests too
	@tests/lint.sh

.PHONY: golden
golden: ## rewrite the golden help texts
	$(GO) test ./cmd/cli -update

.PHONY: race
race: ## the race detector with all rounds, and also on the simulations
	$(GO) test -race -timeout 0 ./lockd/... ./fs/... ./cluster/... ./cmd/...

.PHONY: check
check: build ## vet, the Go tests at their full length and the examples, with what is installed
	$(GO) vet ./...
	$(GO) test -timeout 0 ./...
	LOCKFS_BIN=build/lockfs examples/run.sh

.PHONY: clean
clean: ## remove what make makes
	rm -rf build

## Random faults

.PHONY: chaos
chaos: ## every kind of work under every kind of fault, with 1,000 reloads; then leaders killed, trees stormed and names watched; CHAOS (10) sets how often
	LOCKFS_CHAOS=$(CHAOS) $(GO) test -count=1 -timeout 0 -v ./tests/chaos
	LOCKFS_CHAOS=$(CHAOS) $(GO) test -count=1 -timeout 0 -v -run 'TestLeaderKilled|TestTree|TestHolderSees|TestInotify|TestExclusion|TestConcurrentNameChanges|TestTakenOverUnderLoad' ./tests/cluster ./tests/posix ./tests/recovery

.PHONY: histories
histories: ## random logs through the state machine, for HISTORIES (30m) at the newest format level and OLDER (5m) at each other; then the statements that none has reached
	@tests/histories.sh $(HISTORIES) $(OLDER)

.PHONY: sim-long
sim-long: sim-cluster ## both simulations: that of the cluster, and that of the locks with SEEDS (20000) seeds
	LOCKFS_SIM_SEEDS=$(SEEDS) $(GO) test -count=1 -timeout 0 -run TestSim -v ./lockd/internal/sim

.PHONY: sim-cluster
sim-cluster: ## the real consensus code in simulated time, with CLUSTER_SEEDS (2000) seeds of random faults
	LOCKFS_CLUSTER_SEEDS=$(CLUSTER_SEEDS) $(GO) test -count=1 -timeout 0 -run TestRandomFaults -v ./cluster

.PHONY: sim-corrections
sim-corrections: ## that simulation without each correction of raft whose name matches REMOVE (all): it must notice
	LOCKFS_CLUSTER_REMOVE='$(REMOVE)' LOCKFS_CLUSTER_SEEDS=$(CLUSTER_SEEDS) $(GO) test -count=1 -timeout 0 -run TestRemovedCorrections -v ./cluster

.PHONY: deadlocks
deadlocks: ## 1000 random runs on several hosts in fake time, half of them without a deadlock
	LOCKFS_DEADLOCK_RUNS=500 $(GO) test -count=1 -timeout 0 -run TestRandomDeadlocks -v ./lockd

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME (1m)
	@for pkg in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz'); do \
			echo "$$pkg $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$pkg || exit 1; \
		done; \
	done

## Other kernels, real programs and installations

.PHONY: kernels
kernels: ## the tests on real mounts under Linux 5.10, 6.1 and the newest, emulated; RUN names some, LIMIT bounds each kernel's time
	@tests/kernels/run.sh

.PHONY: test-watchdog
test-watchdog: ## --watchdog in an emulated machine, which its watchdog resets; also with a killed guard
	@tests/fence/watchdog.sh

.PHONY: test-failover
test-failover: ## the recipes for PostgreSQL, virtlockd and a service on two Debians that boot, as root: no write may overlap at a fail-over
	@tests/failover/run.sh

.PHONY: test-ansible
test-ansible: ## the Ansible playbook on three Debians that boot from one image, as root: a second run changes nothing
	@tests/ansible/run.sh

.PHONY: test-workers
test-workers: ## 200 transient hosts come and go under 20 names, as root: each has a lock within 5 s, and all are removed; 12 minutes
	LOCKFS_TEST_WORKER_NAMES=20 $(GO) test -timeout 0 -count 1 -v -run TestWorkersComeAndGo ./tests/cluster

.PHONY: test-lvm
test-lvm: ## the recipe for shared LVM with Debian's lvmlockd on three hosts and a loop device, as root
	@tests/lvm/run.sh

.PHONY: test-systemd
test-systemd: ## the manual's commands in a Debian that boots with systemd, as root: upgrade, reload, crash, stop and reboot while a lock is held
	@tests/systemd/run.sh

.PHONY: test-dist
test-dist: ## what make dist writes for this architecture: its contents, and that two builds are equal
	@tests/packages/run.sh quick

.PHONY: test-packages
test-packages: ## the same for both architectures; then install, upgrade and remove the packages in a fresh Debian, as root
	@tests/packages/run.sh

.PHONY: test-containers
test-containers: ## the daemons of examples/kubernetes in containers, as root with podman: the next one takes over while locks are held
	@tests/kubernetes/run.sh

.PHONY: test-manifests
test-manifests: ## the manifests of examples/kubernetes against the types of the Kubernetes API
	$(GO) test -C tests/kubernetes -count=1 ./...

.PHONY: test-kubernetes
test-kubernetes: test-manifests ## the commands of examples/kubernetes on a real node, as root with micromamba: updates, undo, crash and reboot; FAMILY=6 for IPv6
	@tests/kubernetes/cluster.sh

## Measurements

.PHONY: bench
bench: build ## what calls cost, beside go-fuse's loopback doing the same; then 100,000 locks
	LOCKFS_BIN=build/lockfs tests/benchmarks/syscalls/run.sh

.PHONY: bench-peers
bench-peers: ## lockfs beside etcd, ZooKeeper, Redis and flock(2), on this machine in one run; results in build/peers
	tests/benchmarks/services/run.sh $(PEERS)

.PHONY: bench-failover
bench-failover: ## the time from the death of a host to the next holder of its lock, for several lengths of the session; as root
	$(GO) test -timeout 0 -run '^$$' -bench FailOver -benchtime 5x ./tests/run

.PHONY: bench-start
bench-start: ## the CPU time of lockfs run beside flock(1) and beside empty Go programs; as root
	$(GO) test -run '^$$' -bench Start -benchtime 300x ./tests/run

.PHONY: scale
scale: build ## what HOSTS (60) hosts, FILES (1000000) files and WAITERS (10000) processes at one lock cost, on this machine, and what 10,000 hosts would
	LOCKFS_BIN=build/lockfs tests/benchmarks/scale/run.sh

.PHONY: limits
limits: build ## what each limit costs at a tenth and in full, as root; it fails above 15 times the CPU. LOADS names some, DIVIDE (1) makes them smaller
	LOCKFS_LIMITS=1 $(GO) test -count=1 -timeout 0 -v ./lockd/internal/steps
	$(GO) run ./tests/benchmarks/limits -divide $(DIVIDE) build/lockfs $(LOADS)

.PHONY: memory
memory: ## fill the default limits and compare the daemon's memory with the manual; it needs 8 GiB
	LOCKFS_LIMITS_DIVISOR=$${LOCKFS_LIMITS_DIVISOR:-1} $(GO) test -count=1 -timeout 0 -v -run TestFullLimits ./tests/limits

.PHONY: flood
flood: ## how much a user that floods a mount slows the locks of another user
	$(GO) test -timeout 0 -run '^$$' -bench Flood -benchtime 1x ./tests/limits

## What is shipped

.PHONY: dist
dist: ## packages for Debian and Fedora, archives and images, for amd64 and arm64, into build/dist
	@cmd/packaging/build.sh

.PHONY: libdlm
libdlm: ## Linux's libdlm.so.3 for locks of lockfs, into LIBDLM (build/libdlm): see fs/libdlm
	mkdir -p $(LIBDLM)
	for name in libdlm libdlm_lt; do \
		$(CC) -std=gnu11 -D_GNU_SOURCE -O2 -Wall -Wextra -Werror -fvisibility=hidden -fPIC -shared -pthread $(CPPFLAGS) $(CFLAGS) $(LDFLAGS) -I fs/libdlm \
			-Wl,-soname,$$name.so.3 -o $(LIBDLM)/$$name.so.3 fs/libdlm/*.c && \
		ln -sf $$name.so.3 $(LIBDLM)/$$name.so || exit 1; \
	done

.PHONY: man
man: build ## manual pages, build/man
	build/lockfs man build/man

.PHONY: picture
picture: build ## the picture of the status page in the README, from real daemons; as root with chromium
	cmd/web/picture.sh build/lockfs examples/status-page.png
