// Command model predicts the load on the leader of a large cluster from measurements of small
// ones. run.sh takes the measurements and runs it. The model is a deterministic discrete-event
// simulation:
//
//	requests for new locks ──► queue ──► CPU: one batch at a time, sent to each host
//	renewals of all hosts ───►   │                    │
//	                             │                    └──► network ──► half of the hosts have it:
//	                             │                                         committed and acknowledged
//	heartbeats ──────────────────┘
//
// The rate of new locks is chosen so that 93% of all requests are keep-alives, which is the share
// reported for Chubby's cells.
//
// Without relays, the leader serves every host, so two samples reveal the cost of each additional
// host. With relays, it serves the same few hosts in every sample, and only its work per session
// grows. That work is too small to measure with 60 hosts, so it is passed in through flags, from a
// benchmark with 10,000 sessions. The cost of gossip is assumed to stay as it was in the samples.
//
// The model assumes a 10 Gbit/s network, and ignores hosts that start or stop. Compared with 60
// real hosts on two cores, it underestimated the CPU time per entry by 27%, was within 10% on bytes
// sent, and predicted about half of the measured latency for a new lock.
package main

import (
	"container/heap"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"
)

// sample is the load measured on the leader of a real cluster. Times are in seconds.
type sample struct {
	hosts      float64
	idle       cost    // per second while idle
	small      cost    // per log entry that acquires a new lock
	large      cost    // per log entry that commits a value of largeBytes
	latency    float64 // to acquire a new lock, with one request at a time
	succession float64 // failover time: from the leader's death to the next new lock
	relayCPU   float64 // CPU time per new-lock entry on the relay with the most followers
}

// cost is what a piece of work costs the leader: CPU seconds and bytes written.
type cost struct{ cpu, bytes float64 }

func (c cost) plus(d cost) cost { return cost{c.cpu + d.cpu, c.bytes + d.bytes} }

const (
	largeBytes        = 64 << 10
	renewalBytes      = 20 // per host, in the entry that renews all sessions
	sessionBytes      = 4  // per host, in the batches of renewals that the leader receives
	renewals          = 5  // per session TTL
	sampledTTL        = 10
	keepAlives        = 0.93
	heartbeatInterval = 0.01 // seconds between rounds of heartbeats
	clients           = 64
	maxBatch          = 128      // entries
	linkSpeed         = 10e9 / 8 // bytes per second
	cores             = 2
	simulatedSeconds  = 60
)

// linearCost is a cost that grows linearly with the number of hosts.
type linearCost struct{ constant, perHost float64 }

// fitLine returns the linearCost that passes through two samples. The callback extracts the
// quantity to fit from a sample.
func fitLine(a, b sample, of func(sample) float64) linearCost {
	host := max(0, (of(b)-of(a))/(b.hosts-a.hosts))
	return linearCost{constant: max(0, of(b)-host*b.hosts), perHost: host}
}

func (l linearCost) forHosts(hosts float64) float64 { return l.constant + l.perHost*hosts }

// costs holds the model's parameters, from which the leader's load can be computed for any number
// of hosts.
type costs struct {
	entryCPU, entryBytes linearCost
	byteCPU, byteBytes   float64    // cost of sending one byte of an entry to one host
	idleCPU, idleBytes   linearCost // per idle second: heartbeats, but not renewals
	latency              float64    // of a new lock, excluding the leader's work
	succession           float64    // failover time, excluding the leader's work

	hasRelays  bool
	renewalCPU float64 // with relays: CPU time per session in a round of renewals
}

// sessionCosts holds the CPU time that each additional session costs the leader, both per round of
// renewals and per ordinary log entry.
type sessionCosts struct{ renewal, entry float64 }

// fitRelayCosts estimates the leader's costs in a cluster that has relays. It averages a and b,
// which are measurements of two real clusters.
func fitRelayCosts(a, b sample, session sessionCosts) costs {
	mean := func(of func(sample) float64) float64 { return max(0, (of(a)+of(b))/2) }
	c := costs{hasRelays: true, renewalCPU: session.renewal}
	c.entryCPU = linearCost{mean(func(s sample) float64 { return s.small.cpu - session.entry*s.hosts }), session.entry}
	c.entryBytes.constant = mean(func(s sample) float64 { return s.small.bytes })
	c.latency = mean(func(s sample) float64 { return s.latency - s.small.cpu/cores/2 })
	c.succession = mean(func(s sample) float64 { return s.succession - 2*s.small.cpu/cores })
	renewed := c // counts only renewals, since the other idle costs are not set yet
	c.idleCPU.constant = mean(func(s sample) float64 { return s.idle.cpu - renewed.keepAlive(s.hosts, sampledTTL).cpu })
	c.idleBytes.constant = mean(func(s sample) float64 { return s.idle.bytes - renewed.keepAlive(s.hosts, sampledTTL).bytes })
	return c
}

// renewalCost returns how much more it costs to renew all sessions once than to replicate an empty
// entry.
func (c *costs) renewalCost(hosts float64) cost {
	if c.hasRelays {
		return cost{cpu: c.renewalCPU * hosts, bytes: sessionBytes * hosts}
	}
	sent := renewalBytes * hosts * hosts
	return cost{cpu: c.byteCPU * sent, bytes: c.byteBytes * sent}
}

// fitCosts derives the costs of a cluster without relays from two samples.
func fitCosts(a, b sample) (c costs) {
	c.entryCPU = fitLine(a, b, func(s sample) float64 { return s.small.cpu })
	c.entryBytes = fitLine(a, b, func(s sample) float64 { return s.small.bytes })
	c.byteCPU = max(0, b.large.cpu-b.small.cpu) / largeBytes / b.hosts
	c.byteBytes = max(0, b.large.bytes-b.small.bytes) / largeBytes / b.hosts
	c.latency = max(0, b.latency-c.entryCPU.forHosts(b.hosts)/cores/2)
	c.succession = max(0, (a.succession+b.succession)/2-2*c.entryCPU.forHosts(b.hosts)/cores)
	renewed := c // counts only renewals, since the other idle costs are not set yet
	c.idleCPU = fitLine(a, b, func(s sample) float64 { return s.idle.cpu - renewed.keepAlive(s.hosts, sampledTTL).cpu })
	c.idleBytes = fitLine(a, b, func(s sample) float64 { return s.idle.bytes - renewed.keepAlive(s.hosts, sampledTTL).bytes })
	return c
}

// entryCost returns the cost of replicating an entry with a payload of the given size to all hosts.
func (c *costs) entryCost(hosts, bytes float64) cost {
	return cost{
		cpu:   c.entryCPU.forHosts(hosts) + c.byteCPU*bytes*hosts,
		bytes: c.entryBytes.forHosts(hosts) + c.byteBytes*bytes*hosts,
	}
}

// event is an action scheduled at a simulated time. Events at the same time run in the order they
// were scheduled.
type event struct {
	at    float64
	order int
	do    func()
}

type eventHeap []event

func (e eventHeap) Len() int      { return len(e) }
func (e eventHeap) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e eventHeap) Less(i, j int) bool {
	return e[i].at < e[j].at || (e[i].at == e[j].at && e[i].order < e[j].order)
}
func (e *eventHeap) Push(x any) { *e = append(*e, x.(event)) }
func (e *eventHeap) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// leaderModel is the simulated leader.
type leaderModel struct {
	costs
	hosts  float64
	now    float64
	events eventHeap
	order  int

	queue                []request
	working              bool
	cpuFree, networkFree float64 // when each resource finishes its queued work
	cpu, network         float64 // total busy time so far
}

// request is a log entry that is waiting to be replicated.
type request struct {
	extra cost // on top of the cost of an empty entry
	done  func()
}

// schedule arranges for the callback to run after d simulated seconds.
func (l *leaderModel) schedule(d float64, do func()) {
	l.order++
	heap.Push(&l.events, event{at: l.now + d, order: l.order, do: do})
}

// repeat schedules an event at regular intervals.
func (l *leaderModel) repeat(interval float64, do func()) {
	l.schedule(interval, func() {
		do()
		l.repeat(interval, do)
	})
}

func (l *leaderModel) addRequest(r request) {
	l.queue = append(l.queue, r)
	l.startBatch()
}

// startBatch replicates the next batch of requests, unless the previous batch is still in progress.
// A batch counts as committed once it has been sent to half of the hosts, which approximates a
// quorum.
func (l *leaderModel) startBatch() {
	if l.working || len(l.queue) == 0 {
		return
	}

	n := min(len(l.queue), maxBatch)
	batch := slices.Clone(l.queue[:n])
	l.queue = l.queue[n:]

	all := l.entryCost(l.hosts, 0)
	for _, r := range batch {
		all = all.plus(r.extra)
	}
	all.cpu += float64(n-1) * l.entryCPU.constant // the other entries are sent in the same message
	all.bytes += float64(n-1) * l.entryBytes.constant

	l.working = true
	took := l.useResources(all)
	for _, r := range batch {
		l.schedule(took/2+l.latency, r.done)
	}
	l.schedule(took, func() {
		l.working = false
		l.startBatch()
	})
}

// useResources queues work on the CPU and the network, and returns how long it will take to
// complete.
func (l *leaderModel) useResources(c cost) (took float64) {
	l.cpuFree = max(l.cpuFree, l.now) + c.cpu/cores
	l.networkFree = max(l.networkFree, l.now) + c.bytes/linkSpeed
	l.cpu += c.cpu / cores
	l.network += c.bytes / linkSpeed
	return max(l.cpuFree, l.networkFree) - l.now
}

// runEvents runs events in order until simulatedSeconds have passed.
func (l *leaderModel) runEvents() {
	for len(l.events) > 0 && l.events[0].at <= simulatedSeconds {
		e := heap.Pop(&l.events).(event)
		l.now = e.at
		e.do()
	}
}

// forecast is the predicted load and speed of a cluster.
type forecast struct {
	keepAliveCPU, cpu, network float64 // utilization, as a fraction of capacity
	latency                    float64 // median for a new lock; 0 if the leader cannot keep up
	maxLocks                   float64 // maximum new locks per second
	succession                 float64
}

// keepAlive returns how much renewals and heartbeats cost each second.
func (c *costs) keepAlive(hosts, ttl float64) cost {
	r := c.entryCost(hosts, 0).plus(c.renewalCost(hosts))
	return cost{cpu: c.idleCPU.forHosts(hosts) + r.cpu*renewals/ttl, bytes: c.idleBytes.forHosts(hosts) + r.bytes*renewals/ttl}
}

// simulate forecasts the behavior of a cluster by running two simulations. The first gives the
// utilization and latency under a typical load, in which 93% of requests are session renewals (the
// share reported for Chubby). The second saturates the leader with requests for new locks, and
// gives the maximum lock rate.
func simulate(c costs, hosts, ttl float64) (o forecast) {
	start := func() *leaderModel {
		l := &leaderModel{costs: c, hosts: hosts}
		l.repeat(ttl/renewals, func() { l.addRequest(request{extra: c.renewalCost(hosts), done: func() {}}) })
		l.repeat(heartbeatInterval, func() {
			l.useResources(cost{cpu: c.idleCPU.forHosts(hosts) * heartbeatInterval, bytes: c.idleBytes.forHosts(hosts) * heartbeatInterval})
		})
		return l
	}

	l := start()
	var took []float64
	requested := 0
	l.repeat(ttl/renewals/hosts*keepAlives/(1-keepAlives), func() {
		requested++
		at := l.now
		l.addRequest(request{done: func() { took = append(took, l.now-at) }})
	})
	l.runEvents()

	keep := c.keepAlive(hosts, ttl)
	o.keepAliveCPU = keep.cpu / cores
	// Utilization may exceed 100%.
	o.cpu, o.network = max(o.keepAliveCPU, l.cpu/simulatedSeconds), max(keep.bytes/linkSpeed, l.network/simulatedSeconds)
	if len(took) > requested*9/10 {
		slices.Sort(took)
		o.latency = took[len(took)/2]
	}

	l = start()
	done := 0
	var requestNext func()
	requestNext = func() {
		done++
		l.addRequest(request{done: requestNext})
	}
	for range clients {
		l.addRequest(request{done: requestNext})
	}
	l.runEvents()
	o.maxLocks = float64(done) / simulatedSeconds
	// Failover takes two entries: the new leader's first entry, and the one for the lock.
	o.succession = c.succession + 2*c.entryCPU.forHosts(hosts)/cores
	return o
}

// maxHosts returns the largest number of hosts whose keep-alives the leader's CPUs can handle.
func maxHosts(c costs, ttl float64) (hosts float64) {
	for step := 1e6; step >= 10; step /= 2 {
		if c.keepAlive(hosts+step, ttl).cpu < cores {
			hosts += step
		}
	}
	return hosts
}

// readSamples parses one sample per line. The numbers appear in the order of sample's fields.
func readSamples(r io.Reader) (list []sample) {
	for {
		var s sample
		if _, err := fmt.Fscan(r, &s.hosts, &s.idle.cpu, &s.idle.bytes, &s.small.cpu, &s.small.bytes, &s.large.cpu, &s.large.bytes,
			&s.latency, &s.succession, &s.relayCPU); err != nil {
			return list
		}
		list = append(list, s)
	}
}

func main() {
	var session sessionCosts
	flag.Float64Var(&session.renewal, "renewal", 0, "with relays: CPU `seconds` for each session in a round of renewals")
	flag.Float64Var(&session.entry, "entry", 0, "with relays: CPU `seconds` for each session in any other entry")
	flag.Parse()

	list := readSamples(os.Stdin)
	if len(list) < 2 {
		fmt.Fprintln(os.Stderr, "usage: model <SAMPLES, at least two: see run.sh")
		os.Exit(64)
	}

	c := fitCosts(list[0], list[1])
	if session != (sessionCosts{}) {
		c = fitRelayCosts(list[0], list[1], session)
	}

	w := tabwriter.NewWriter(os.Stdout, 0, 8, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "hosts\tsession-ttl\tCPU for keep-alives\tCPU\tnetwork\tnew lock ms\tnew locks/s\tnext leader s\t")
	for _, x := range []struct{ hosts, ttl float64 }{{60, 10}, {1000, 10}, {1000, 60}, {10_000, 10}, {10_000, 60}, {10_000, 600}} {
		o := simulate(c, x.hosts, x.ttl)
		latency := "-"
		if o.latency > 0 {
			latency = fmt.Sprintf("%.0f", o.latency*1e3)
		}
		fmt.Fprintf(w, "%.0f\t%.0f s\t%.1f%%\t%.1f%%\t%.2f%%\t%s\t%.0f\t%.1f\t\n",
			x.hosts, x.ttl, o.keepAliveCPU*100, o.cpu*100, o.network*100, latency, o.maxLocks, o.succession)
	}
	if err := w.Flush(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	if !c.hasRelays { // with relays, the host limit is reached first
		fmt.Printf("keep-alives alone take all of the leader's %d cores with %.0f hosts, with a session-ttl of 60 s with %.0f\n",
			cores, maxHosts(c, sampledTTL), maxHosts(c, 60))
	}
	for _, s := range list[2:] {
		keep := c.keepAlive(s.hosts, sampledTTL)
		fmt.Printf("%.0f hosts, predicted and measured: idle %.1f and %.1f ms of CPU and %.1f and %.1f kB a second; "+
			"a new lock's entry %.2f and %.2f ms of CPU, "+
			"%.1f and %.1f kB; a new lock after %.1f and %.1f ms\n", s.hosts, keep.cpu*1e3, s.idle.cpu*1e3, keep.bytes/1e3, s.idle.bytes/1e3,
			c.entryCPU.forHosts(s.hosts)*1e3, s.small.cpu*1e3, c.entryBytes.forHosts(s.hosts)/1e3, s.small.bytes/1e3,
			(c.latency+c.entryCPU.forHosts(s.hosts)/cores/2)*1e3, s.latency*1e3)
		if c.hasRelays {
			fmt.Printf("%.0f hosts, measured: that entry costs the busiest relay %.2f ms of CPU\n", s.hosts, s.relayCPU*1e3)
		}
	}
}
