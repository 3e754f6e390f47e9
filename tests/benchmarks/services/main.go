package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

func init() { runtime.LockOSThread() } // see startServer and delaySyncs

type options struct {
	bin, dir, out   string
	checkout        string
	only, workloads string
	parts           string
	roundTrip, idle time.Duration
	rounds, outages int
	locks           int
	duration, limit time.Duration
	warmUpTime      time.Duration
	// The network parts add these delays to each round trip and each fsync.
	networkDelay, syncDelay time.Duration
	baselines               baselines
}

const allParts = "loopback,packages,members,trips,network,network-packages"

// allWorkloads ends with W5, because the servers that it restarts are not warmed up again.
const allWorkloads = "W2,W1,W3,W6,W7,W8,W9,flock,kept,sure,open,mixed,W4,W5"

func main() {
	log.SetFlags(log.Ltime)
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "etcd":
			if err := serveEtcd(os.Args[2:]); err != nil {
				log.Fatal(err)
			}
			return
		case "floor":
			if err := followFloor(os.Args[2]); err != nil {
				log.Fatal(err)
			}
			return
		case "alias-client", "package-client":
			runtime.UnlockOSThread()
			if err := runKeyClient(os.Args[2:], os.Args[1] == "alias-client"); err != nil {
				log.Fatal(err)
			}
			return
		case "worker":
			runtime.UnlockOSThread()
			load.PrepareProcess()
			if err := load.RunWorker(os.Stdin, os.Stdout, load.Files, load.CollectGarbage); err != nil {
				log.Fatal(err)
			}
			return
		}
	}

	var o options
	short := flag.Bool("short", false, "small and quick: whether it works, not what it costs")
	flag.StringVar(&o.bin, "bin", ".", "`DIR` of the programs lockfs and loopback")
	flag.StringVar(&o.checkout, "checkout", ".", "`DIR` of the lockfs source, for the Python and Node.js packages")
	flag.StringVar(&o.dir, "dir", ".", "`DIR` for the servers' data, on a real disk; a directory is made there and removed")
	flag.StringVar(&o.out, "out", ".", "`DIR` for the results")
	flag.StringVar(&o.only, "only", "", "measure these `SERVICES`, separated by commas")
	flag.StringVar(&o.parts, "parts", allParts, "measure these `PARTS`, separated by commas")
	flag.DurationVar(&o.roundTrip, "round-trip", 40*time.Millisecond, "count round trips of `DURATION`, at most 200ms")
	flag.DurationVar(&o.networkDelay, "network-delay", time.Millisecond, "in the network parts, add `DURATION` to each round trip")
	flag.DurationVar(&o.syncDelay, "sync-delay", time.Millisecond, "in the network parts, add `DURATION` to each fsync of every service")
	flag.Var(&o.baselines, "baseline", "also run the workloads on another lockfs binary, given as `NAME=PATH`; may be repeated")
	flag.DurationVar(&o.idle, "idle", 15*time.Second, "before a round, wait at most `DURATION` for an idle machine")
	flag.StringVar(&o.workloads, "workloads", allWorkloads, "measure these `WORKLOADS`; the part network has only "+networkWorkloads)
	flag.IntVar(&o.rounds, "rounds", 3, "run `N` rounds, and show their median and spread")
	flag.IntVar(&o.outages, "outages", 3, "take each leader down `N` times (W5)")
	flag.IntVar(&o.locks, "locks", 100000, "hold `N` locks (W4)")
	flag.DurationVar(&o.duration, "for", 5*time.Second, "let a round last `DURATION`")
	flag.DurationVar(&o.warmUpTime, "warm-up", 75*time.Second, "keep ZooKeeper's JVM busy for `DURATION` before measuring it")
	flag.DurationVar(&o.limit, "limit", time.Hour, "begin no measurement after `DURATION`")
	flag.Parse()

	if *short {
		o.rounds = 1
		o.outages = 1
		o.locks = 2000
		o.duration = 300 * time.Millisecond
		o.warmUpTime = time.Second
	}
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := o.measureParts(ctx)
	cancel()
	if err != nil {
		log.Fatal(err)
	}
}

// missingPackage is the error for a service that is not installed. It names the Debian package to
// install.
type missingPackage struct{ name string }

func (m *missingPackage) Error() string { return m.name + " is not installed" }

// findProgram looks up a program in PATH. If it is missing, the error names the Debian package to
// install, which is given by `of`.
func findProgram(program, of string) (string, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return "", &missingPackage{of}
	}
	return path, nil
}

// networkWorkloads are the workloads of the "network" part of the benchmark.
const networkWorkloads = "W3,W6,W8"

// measureParts runs the parts of the benchmark that -parts selects.
func (o options) measureParts(ctx context.Context) (err error) {
	parts := strings.Split(o.parts, ",")
	for _, part := range parts {
		if !slices.Contains(strings.Split(allParts, ","), part) {
			return fmt.Errorf("%q is no part: there are %s", part, allParts)
		}
	}
	if o.networkDelay < 0 || o.syncDelay < 0 {
		return fmt.Errorf("-network-delay is %v and -sync-delay is %v, but neither may be negative", o.networkDelay, o.syncDelay)
	}

	if slices.Contains(parts, "loopback") {
		err = o.measureWorkloads(ctx, append(services(o.bin), o.baselines.services(topology{voters: nodeCount})...))
	}
	if err == nil && slices.Contains(parts, "packages") {
		err = o.measurePackages(ctx, topology{voters: nodeCount}, packageWorkloads)
	}
	if err == nil && slices.Contains(parts, "members") {
		err = o.measureMembers(ctx)
	}
	if err == nil && slices.Contains(parts, "trips") {
		err = o.measureRoundTrips(ctx)
	}
	if err == nil && (slices.Contains(parts, "network") || slices.Contains(parts, "network-packages")) {
		err = o.measureNetworkParts(ctx, parts)
	}
	return err
}

// measureNetworkParts must run last, because it delays the fsync calls of all servers started
// afterward, and that cannot be undone.
func (o options) measureNetworkParts(ctx context.Context, parts []string) (err error) {
	if o.syncDelay > 0 {
		if err := delaySyncs(o.syncDelay); err != nil {
			return err
		}
	}
	o.out = filepath.Join(o.out, "network")
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	fmt.Printf("\nWith %v more for each round trip and %v more for each fsync:\n\n", o.networkDelay, o.syncDelay)
	slow := topology{voters: nodeCount, roundTrip: o.networkDelay}

	wanted := slices.DeleteFunc(strings.Split(o.workloads, ","), func(name string) bool {
		return !slices.Contains(strings.Split(networkWorkloads, ","), strings.ToUpper(name))
	})
	if slices.Contains(parts, "network") && len(wanted) > 0 {
		o.workloads = strings.Join(wanted, ",")
		err = o.measureWorkloads(ctx, slices.Concat(replicatedServices(o.bin, slow), []*service{redisDurable(slow)}, o.baselines.services(slow)))
	}
	if err == nil && slices.Contains(parts, "network-packages") {
		err = o.measurePackages(ctx, slow, newKeyWorkloads)
	}
	return err
}

// measureWorkloads runs the workloads on the listed services and writes the results.
func (o options) measureWorkloads(ctx context.Context, list []*service) error {
	return o.withServices(ctx, list, func(all []*service) error {
		r := newResults(o)
		for _, s := range all {
			r.add(s)
			if err := o.warmUp(ctx, s); err != nil {
				return err
			}
		}
		if err := o.measureAll(ctx, r, all); err != nil {
			return err
		}
		return r.write(o.out)
	})
}

// withServices starts each listed service that is installed and selected by the -only flag. A
// baseline is always selected. It passes the running services to the callback, and stops them when
// the callback returns.
func (o options) withServices(ctx context.Context, list []*service, use func([]*service) error) (err error) {
	dir, err := os.MkdirTemp(o.dir, "peers.")
	if err != nil {
		return err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	var all []*service
	defer func() {
		for _, s := range all {
			s.stop()
		}
	}()

	for _, s := range list {
		if o.only != "" && s.Kind != baselineKind && !slices.Contains(strings.Split(o.only, ","), s.Name) {
			continue
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		log.Printf("start %s", s.Name)
		all = append(all, s) // before the start, so that a half-started service is stopped too
		err := s.start(s, dir)
		var notInstalled *missingPackage
		if errors.As(err, &notInstalled) {
			log.Printf("%s is left out: %v", s.Name, err)
			all = all[:len(all)-1]
			continue
		}
		if err != nil {
			return fmt.Errorf("start %s: %w", s.Name, err)
		}
	}
	return use(all)
}

// measureAll measures every workload on every service. Each round visits all services in turn, and
// starts with a different one so that no service benefits from the order.
func (o options) measureAll(ctx context.Context, r *results, all []*service) error {
	began := time.Now()
	for _, name := range strings.Split(o.workloads, ",") {
		w, ok := load.Find(name)
		if !ok {
			return fmt.Errorf("%q is no workload", name)
		}

		counts, rounds := w.Clients, o.rounds
		switch w.Name {
		case "W2":
			counts = []int{64}
		case "W4":
			rounds = 1
		case "W5":
			rounds = o.outages
		case "flock":
			counts = []int{1}
		}

		for _, n := range counts {
			for round := range rounds {
				for i := range all {
					s := all[(i+round)%len(all)]
					if reason, not := s.unsupportedReason(w, n); not {
						r.skip(w.Name, n, s, reason)
						continue
					}
					if ctx.Err() != nil {
						return ctx.Err()
					}
					if time.Since(began) > o.limit {
						r.skip(w.Name, n, s, "out of time")
						continue
					}
					if err := waitUntilIdle(ctx, o.idle); err != nil {
						return err
					}
					m, err := o.measure(w, n, s)
					if err != nil {
						log.Printf("%s %d %s: %v", w.Name, n, s.Name, err)
						r.fail(w.Name, n, s, err)
						continue
					}
					log.Printf("%s %d %s: %s", w.Name, n, s.Name, m)
					r.addRound(w.Name, n, s, m)
				}
			}
		}
	}
	return nil
}

// unsupportedReason reports whether the service must skip workload w with the given number of
// clients, and if so, why.
func (s *service) unsupportedReason(w load.Workload, clients int) (reason string, not bool) {
	if s.Kind == floorKind {
		return "one commit at a time", w.Name != "W8" && (w.Name != "W6" || clients > 1)
	}
	if reason, not = s.unsupported[w.Name]; not {
		return reason, true
	}
	isLockfs := s.Kind == ownService || s.Kind == baselineKind
	if isLinearizable := w.Name == "sure" || w.Name == "open" || w.LinearizableReaders > 0; isLinearizable && !isLockfs && s.Name != "etcd txn" {
		return "linearizable reads are compared with etcd", true
	}
	if w.Files && s.dial != nil {
		return "no file system", true
	}
	return "", false
}

// measure measures one round of a workload with n clients on a service.
func (o options) measure(w load.Workload, n int, s *service) (m measurement, err error) {
	if s.Kind == floorKind {
		return measureFloor(s.addresses[0], o.duration)
	}

	j := load.Job{Workload: w.Name, Clients: n, Addresses: s.addresses, For: o.duration, Locks: o.locks, Unlocked: s.Name == "loopback"}
	switch w.Name {
	case "W4":
		before, err := s.memory()
		if err != nil {
			return m, err
		}
		j.Held = func() error {
			after, err := s.memory()
			m.BytesPerLock = float64(after-before) / float64(o.locks)
			return err
		}
	case "W5":
		if j.Outage, j.Addresses, err = s.findLeader(s); err != nil {
			return m, err
		}
		defer func() { err = errors.Join(err, s.restartLeader(s)) }()
	}

	var c *load.Pool
	if s.dial != nil {
		c = load.StartGoroutines(j.Workers(), s.dial)
	} else if c, err = load.StartProcesses(j.Workers(), "worker"); err != nil {
		return m, err
	}
	defer c.Close()

	before, err := readProcessorTime()
	if err != nil {
		return m, err
	}
	if m.Figures, err = c.Measure(j); err != nil {
		return m, err
	}
	after, err := readProcessorTime()
	used := after.since(before)
	m.StolenShare = float64(used.stolen) / float64(max(used.busy, 1))
	return m, err
}
