package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/benchmarks/trips"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/simnet"
)

// roundTrip is the simulated network's round trip time. It is short so that no lock gets old enough
// for its host to send a report. A report's log entry could delay other commands, and distort the
// measured number of round trips.
const roundTrip = 2 * time.Millisecond

// TestRoundTrips checks how many network round trips each of trips.Operations takes, using the real
// lockd and cluster code. Time is simulated, and only network delays advance it. If an operation
// competes for a lock with another host, the other host is a follower.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	var goals []float64
	for _, o := range trips.Operations {
		goals = append(goals, o.Goal)
	}
	for voters, want := range map[int]map[string][]float64{
		3: {"leader": {1, 0, 2, 1, 1.5, 2, 2}, "follower": goals, "relayed host": {2, 0, 3, 2, 1.5, 4, 4}},
		5: {"leader": {1, 0, 3, 1, 1.5, 2, 2}, "follower": {2, 0, 4, 2, 2, 4, 4}, "relayed host": {3, 0, 5, 3, 2.5, 6, 6}},
	} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) { checkRoundTrips(t, voters, want) })
		})
	}
}

// checkRoundTrips measures how many round trips each operation takes on a leader, a follower and a
// relayed host. It compares the results with the expected counts for each role.
func checkRoundTrips(t *testing.T, voters int, want map[string][]float64) {
	hosts := startDistantHosts(t, voters, new(costMeter))
	for i, role := range []string{"leader", "follower", "relayed host"} {
		s := trips.Setting{Here: hosts[[]int{0, 1, voters}[i]], Other: hosts[2], RoundTrip: roundTrip}
		var got []float64
		for k, o := range trips.Operations {
			n, err := o.Count(s, fmt.Sprint(role, k), 3)
			must(t, err)
			got = append(got, math.Round(n*10)/10)
		}
		if !slices.Equal(got, want[role]) {
			t.Errorf("round trips on a %s: %v, want %v", role, got, want[role])
		}
	}
}

// startDistantHosts starts the leader, the other voters and one relayed host, in this order.
func startDistantHosts(t *testing.T, voters int, meter *costMeter) []distantHost {
	return startHostsOn(t, voters, meter, &hardware{roundTrip: roundTrip})
}

// hardware is the speed of a simulated cluster's network and disks.
type hardware struct {
	roundTrip time.Duration
	// syncTimes holds the duration of a sync on each host, or nil while syncs take no time.
	syncTimes atomic.Pointer[[]time.Duration]
}

// diskOf returns the disk of the host with the given index.
func (h *hardware) diskOf(host int, meter *costMeter) storage.Fault {
	return func(op storage.Operation) error {
		if times := h.syncTimes.Load(); times != nil && host < len(*times) {
			time.Sleep(time.Duration(op.Kind.Syncs()) * (*times)[host])
		}
		return meter.noteDiskOperation(op)
	}
}

// startHostsOn is like startDistantHosts, on the given hardware.
func startHostsOn(t *testing.T, voters int, meter *costMeter, machines *hardware) (hosts []distantHost) {
	network := simnet.New(1, 0)
	// Some library goroutines exit only at their next timeout.
	t.Cleanup(func() { time.Sleep(time.Minute) })
	var nodes []*Node
	for i := range voters + 1 {
		dir, err := os.MkdirTemp(fixture.FastTempRoot(), "lockfs-trips")
		must(t, err)
		ip, log := fmt.Sprint("10.0.0.", i+1), slog.New(slog.DiscardHandler)
		process := network.Start(ip)
		c := Config{
			Dir: dir, Name: fmt.Sprint("host", i+1), Bind: ip + ":7420", Gossip: ip + ":7421", Voters: voters, Spares: NoSpares,
			Logger: log, dial: dialWithDelay(process, machines.roundTrip, meter), gossipTransport: process.ListenGossip(ip + ":7421"),
			fault:     machines.diskOf(i, meter),
			listenTCP: func(bind string) (net.Listener, error) { return process.Listen(bind, nil), nil },
		}
		if i > 0 {
			c.Join = []string{"10.0.0.1:7421"}
		}

		node, err := Open(c)
		must(t, err)
		host := lockd.New(lockd.Config{
			Name: c.Name, Log: node, Logger: log, Processes: noProcesses{}, BootID: "boot", Now: func() int64 { return time.Now().UnixNano() },
		})
		t.Cleanup(func() {
			_ = host.Close() // the last hosts have no majority
			must(t, node.Close())
			process.Kill()
			must(t, os.RemoveAll(dir))
		})

		must(t, node.Start(host))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		must(t, node.Ready(ctx))
		must(t, host.Start(ctx))
		for nodes = append(nodes, node); len(nodes) == voters && len(nodes[0].roster.voters()) < voters; time.Sleep(time.Second) {
			must(t, ctx.Err())
		}
		cancel()
		hosts = append(hosts, distantHost{host})
	}

	time.Sleep(5 * time.Second)
	if !nodes[0].replica.isLeading() || !nodes[voters].placement.isRelayed() {
		t.Fatal("the first host does not lead, or the last one follows no relay")
	}
	return hosts
}

// dialWithDelay returns a function that makes connections with a round trip time of exactly
// roundTrip.
func dialWithDelay(p *simnet.Process, roundTrip time.Duration, meter *costMeter) func(context.Context, string) (net.Conn, error) {
	line := trips.Line{Delay: roundTrip / 2, Sleep: time.Sleep}
	return func(ctx context.Context, address string) (net.Conn, error) {
		c, err := p.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		go line.Connect(meteredConn{far, meter}, c)
		return meteredConn{near, meter}, nil
	}
}

// distantHost is a host in the round trip tests. It makes the same lockd calls that package fs
// makes for open(2) and close(2) in the lock view.
type distantHost struct{ *lockd.Host }

func (h distantHost) Lock(name string) (trips.Lock, error) { return h.open(name, queue.EX) }

func (h distantHost) open(name string, mode queue.Mode) (trips.Lock, error) {
	if h.View().Lookup(state.Root, name) == nil {
		op := &statepb.Make{Parent: state.Root, Name: []byte(name), Lock: true}
		if _, err := h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}}); err != nil {
			return nil, err
		}
	}
	l := &distantLock{host: h.Host, ino: h.View().Lookup(state.Root, name).Ino}
	return l, h.Host.Lock(nil, &l.lock, lockd.Request{Ino: l.ino, Mode: mode})
}

func (h distantHost) Set(name string, value []byte) error {
	l, err := h.open(name, queue.PW) // as O_WRONLY
	if err != nil {
		return err
	}
	if err := l.Write(value); err != nil {
		return err
	}
	return l.Release()
}

type distantLock struct {
	host *lockd.Host
	ino  uint64
	lock lockd.Lock
}

func (l *distantLock) Read() ([]byte, error) { return l.host.View().Node(l.ino).Value, nil }

func (l *distantLock) Write(value []byte) error {
	_, err := l.host.Commit(nil, &l.lock, &statepb.Commit{
		Ino: l.ino, BaseGeneration: l.host.View().Node(l.ino).Generation, Change: &statepb.Commit_Whole{Whole: value},
	})
	return err
}

func (l *distantLock) Release() error {
	l.host.Release(&l.lock)
	return nil
}
