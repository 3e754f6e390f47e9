package lockd_test

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// seedOf returns the random seed for one round of a test.
func seedOf(t *testing.T, round int) uint64 {
	t.Helper()
	return effort.Seed(t) + uint64(round)
}

// chaos is a test workload in which several hosts increment counters, stored as values, under EX
// locks. Meanwhile, their connections to the log fail in both directions.
type chaos struct {
	*rig
	hosts []*lockd.Host
	links []*lockdtest.Link
	files []uint64

	mu     sync.Mutex
	inside map[uint64]map[*lockd.Lock]*lockd.Host
	token  map[uint64]uint64          // the last token of each file
	acked  map[uint64]map[uint64]bool // values whose commit was acknowledged
	unsure int
	losses int
}

// TestChaos checks that two hosts never hold a valid lock at the same time, that tokens increase,
// and that each acknowledged increment is applied exactly once.
func TestChaos(t *testing.T) {
	rounds := 3
	if effort.IsShort() {
		rounds = 1
	}
	for round := range rounds {
		seed := seedOf(t, round)
		bubbleWith(t, chaosConfig, func(r *rig) {
			c := &chaos{rig: r, inside: map[uint64]map[*lockd.Lock]*lockd.Host{}, token: map[uint64]uint64{}, acked: map[uint64]map[uint64]bool{}}
			c.run(seed)
		})
	}
}

var chaosConfig = lockd.Config{SessionTTL: 2 * time.Second, OpTimeout: time.Second}

// begin adds two more hosts, and starts expiring sessions as a leader would.
func (c *chaos) begin() {
	c.log.StartExpiringSessions()
	c.hosts, c.links = []*lockd.Host{c.h}, []*lockdtest.Link{c.m}
	for _, name := range []string{"host2", "host3"} {
		cfg := chaosConfig
		cfg.Name = name
		h, m := c.start(cfg)
		c.hosts, c.links = append(c.hosts, h), append(c.links, m)
	}
}

func (c *chaos) run(seed uint64) {
	c.begin()
	c.files = []uint64{c.make("/d/a"), c.make("/d/b")}
	for _, f := range c.files {
		c.inside[f], c.acked[f] = map[*lockd.Lock]*lockd.Host{}, map[uint64]bool{}
	}
	stop := make(chan struct{})
	var work sync.WaitGroup
	for i, h := range c.hosts {
		for j := range 4 {
			rnd := rand.New(rand.NewPCG(seed, uint64(100*i+j)))
			work.Go(func() {
				for running(stop) {
					c.count(h, rnd, uint32(100*i+j+1))
				}
			})
		}
	}
	c.trouble(seed)
	close(stop)
	work.Wait()
	for _, f := range c.files {
		last := counter(c.log.View().Node(f).Value)
		for n := range c.acked[f] {
			if n > last {
				c.Errorf("file %d: %d was acknowledged, the value is %d", f, n, last)
			}
		}
		if uint64(len(c.acked[f])+c.unsure) < last {
			c.Errorf("file %d: the value is %d, acknowledged %d, unsure %d", f, last, len(c.acked[f]), c.unsure)
		}
		if len(c.acked[f]) == 0 {
			c.Errorf("file %d: nothing was counted", f)
		}
		c.Logf("file %d: counted to %d, acknowledged %d", f, last, len(c.acked[f]))
	}
	c.Logf("unsure %d, lost %d", c.unsure, c.losses)
	for _, h := range c.hosts {
		if s := h.Status(); s.Locks != 0 {
			c.Errorf("%s: %d locks are left", s.Name, s.Locks)
		}
	}
}

// trouble injects random network faults for a while, and then lets the hosts recover.
func (c *chaos) trouble(seed uint64) {
	rnd := rand.New(rand.NewPCG(seed, 1<<40))
	for range 200 {
		c.disturb(rnd)
		time.Sleep(time.Duration(rnd.IntN(800)) * time.Millisecond)
	}
	for _, m := range c.links {
		m.SetPartitioned(false)
		m.SetDeliveryPaused(false)
		m.SetOutcomeFunc(nil)
		m.SetDelay(0)
	}
	faketime.Sleep(10 * time.Second)
}

func running(stop chan struct{}) bool {
	select {
	case <-stop:
		return false
	default:
		return true
	}
}

func counter(value []byte) uint64 {
	if len(value) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// disturb injects or clears a random fault on one host's connection.
func (c *chaos) disturb(rnd *rand.Rand) {
	m := c.links[rnd.IntN(len(c.links))]
	switch rnd.IntN(9) {
	case 0:
		m.SetPartitioned(true)
	case 1:
		m.SetDeliveryPaused(true)
	case 2, 3:
		m.SetPartitioned(false)
		m.SetDeliveryPaused(false)
	case 4:
		m.SetDelay(time.Duration(rnd.IntN(50)) * time.Millisecond)
	case 5:
		m.SetDelay(0)
	case 6:
		seed := rnd.Uint64()
		var mu sync.Mutex
		fates := rand.New(rand.NewPCG(seed, 0))
		m.SetOutcomeFunc(func([]byte) lockdtest.Outcome {
			mu.Lock()
			defer mu.Unlock()
			return []lockdtest.Outcome{lockdtest.Store, lockdtest.Drop, lockdtest.StoreAndFail}[fates.IntN(3)]
		})
	case 7:
		m.SetOutcomeFunc(nil)
	case 8:
		m.Restore()
	}
}

// count increments a counter under EX.
func (c *chaos) count(h *lockd.Host, rnd *rand.Rand, pid uint32) {
	f := c.files[rnd.IntN(len(c.files))]
	var l lockd.Lock
	req := lockd.Request{Ino: f, Mode: queue.EX, Wait: time.Duration(rnd.IntN(3000)) * time.Millisecond}
	if rnd.IntN(4) == 0 {
		req.Flags = queue.NoQueue
	}
	if rnd.IntN(4) == 0 {
		req.TTL = time.Duration(rnd.IntN(50)) * time.Millisecond
	}
	if err := h.Lock(&lockd.Call{PID: pid}, &l, req); err != nil {
		time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
		return
	}
	defer h.Release(&l)
	c.enter(f, h, &l)
	defer c.leave(f, &l)
	hold := 20
	if rnd.IntN(20) == 0 {
		hold = 3000
	}
	granted := h.View().Node(f).Generation
	time.Sleep(time.Duration(rnd.IntN(hold)) * time.Millisecond)
	n := h.View().Node(f)
	if h.CheckLock(&l) != nil {
		return
	}
	c.mu.Lock()
	if n.Generation != granted {
		c.Errorf("%s: file %d has generation %d and had %d when the lock was granted", h.Name(), f, n.Generation, granted)
	}
	c.mu.Unlock()
	value := binary.BigEndian.AppendUint64(nil, counter(n.Value)+1)
	_, err := h.Commit(nil, &l, &statepb.Commit{Ino: f, BaseGeneration: n.Generation, Change: &statepb.Commit_Whole{Whole: value}})
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.unsure++
	case c.acked[f][counter(value)]:
		c.Errorf("file %d: %d was acknowledged twice", f, counter(value))
	default:
		c.acked[f][counter(value)] = true
	}
}

// enter checks that no other client holds the lock under a valid lease.
func (c *chaos) enter(f uint64, h *lockd.Host, l *lockd.Lock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.CheckLock(l) != nil {
		return
	}
	for other, host := range c.inside[f] {
		if host.CheckLock(other) == nil && h.CheckLock(l) == nil {
			c.Errorf("%s and %s both hold file %d", h.Name(), host.Name(), f)
		}
	}
	if token := l.Token(); h.CheckLock(l) == nil && token <= c.token[f] {
		c.Errorf("%s: got token %d for file %d, want more than %d", h.Name(), token, f, c.token[f])
	} else {
		c.token[f] = max(token, c.token[f])
	}
	c.inside[f][l] = h
}

func (c *chaos) leave(f uint64, l *lockd.Lock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.Err() != nil {
		c.losses++
	}
	delete(c.inside[f], l)
}
