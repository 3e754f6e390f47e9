package agreement

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync"

	"github.com/lockfs/lockfs/fs/client"
)

// runGoDriver is the [driver] for the Go package.
func runGoDriver([]string) int {
	var sc *goScenario
	return serveSteps(func(s step) reportedFacts {
		switch s.Op {
		case "open":
			sc = openGoScenario(s)
		case "close":
			sc.cancel()
			sc.goroutines.Wait()
		case "report":
			return sc.report(s.Keys)
		case "revoke":
			sc.revoke(s)
		case "watch":
			sc.startFollower(s, sc.watch)
		case "observe":
			sc.startFollower(s, sc.observe)
		case "watchAll":
			sc.startFollower(s, sc.watchAll)
		case "observeAll":
			sc.startFollower(s, sc.observeAll)
		case "unfollow":
			for _, cancel := range sc.actors[s.Actor].cancelFollowers {
				cancel()
			}
		case "cancel":
			sc.actors[s.Actor].cancel()
		default:
			sc.actors[s.Actor].start(s)
			isUnlisted := s.Op == "lockSlot" || s.Op == "lockDirectory" || s.Name == directoryName
			if isUnlisted && sc.fakeLocks != nil {
				awaitIdleGoroutines()
			}
		}
		return nil
	})
}

type goScenario struct {
	locks         *client.Locks
	directory     *client.Locks // the one that gets locked: locks, or its parent
	slots         *client.Slots
	fakeLocks     *client.FakeLocks
	fakeDirectory *client.FakeLocks
	fakeSlots     *client.FakeSlots
	actors        map[int]*goActor
	ctx           context.Context
	cancel        context.CancelFunc
	goroutines    sync.WaitGroup

	mu     sync.Mutex
	yields map[string][]string // by the name of the fact
}

func openGoScenario(s step) *goScenario {
	sc := &goScenario{actors: map[int]*goActor{}, yields: map[string][]string{}}
	sc.ctx, sc.cancel = context.WithCancel(context.Background())
	options := client.LocksOptions{KeepValues: s.KeepValues}
	if s.Directory == "" {
		sc.fakeLocks = client.NewFakeLocks(options)
		sc.fakeSlots = client.NewFakeSlots(s.SlotCount)
		sc.fakeDirectory = sc.fakeLocks
		if s.LocksParent {
			sc.fakeDirectory = client.NewFakeLocks(client.LocksOptions{})
		}
		sc.locks = sc.fakeLocks.Locks
		sc.directory = sc.fakeDirectory.Locks
		sc.slots = sc.fakeSlots.Slots
	} else {
		sc.locks = must(client.OpenLocks(s.Directory+"/keys", options))
		sc.directory = sc.locks
		if s.LocksParent {
			sc.directory = must(client.OpenLocks(s.Directory, client.LocksOptions{}))
		}
		sc.slots = must(client.OpenSlots(s.Directory+"-slots", s.SlotCount, client.SlotsOptions{}))
	}
	for _, number := range s.Actors {
		a := &goActor{scenario: sc, calls: make(chan goCall), outcome: "ok"}
		sc.actors[number] = a
		sc.goroutines.Go(func() { a.serve() })
	}
	return sc
}

func (sc *goScenario) revoke(s step) {
	switch s.Name {
	case slotName:
		sc.fakeSlots.Revoke(s.Slot)
	case directoryName:
		sc.fakeDirectory.RevokeDirectory()
	default:
		sc.fakeLocks.Revoke(s.Name)
	}
}

func (sc *goScenario) startFollower(s step, follow func(context.Context, step)) {
	ctx, cancel := context.WithCancel(sc.ctx)
	a := sc.actors[s.Actor]
	a.cancelFollowers = append(a.cancelFollowers, cancel)
	sc.goroutines.Go(func() {
		follow(ctx, s)
		sc.mu.Lock()
		defer sc.mu.Unlock()
		if ctx.Err() != nil {
			delete(sc.yields, followerName(s))
		}
	})
}

func (sc *goScenario) watch(ctx context.Context, s step) {
	for value, err := range sc.locks.Watch(ctx, s.Name) {
		sc.noteYield(followerName(s), describeGoValue(value), err)
	}
}

func (sc *goScenario) observe(ctx context.Context, s step) {
	for leader, err := range sc.locks.Observe(ctx, s.Name) {
		text := "nobody"
		if leader != nil {
			text = describeGoLeader(*leader)
		}
		sc.noteYield(followerName(s), text, err)
	}
}

func (sc *goScenario) watchAll(ctx context.Context, s step) {
	for values, err := range sc.locks.WatchAll(ctx) {
		sc.noteYield(followerName(s), describeMap(values, describeGoValue), err)
	}
}

func (sc *goScenario) observeAll(ctx context.Context, s step) {
	for members, err := range sc.locks.ObserveAll(ctx) {
		sc.noteYield(followerName(s), describeMap(members, describeGoLeader), err)
	}
}

func describeGoValue(value []byte) string {
	if value == nil {
		return "unknown"
	}
	return describeValue(string(value))
}

func describeGoLeader(leader client.Leader) string {
	return fmt.Sprintf("%s:%d #%d value=%s", leader.Host, leader.PID, leader.Token, leader.Value)
}

func (sc *goScenario) noteYield(name, text string, err error) {
	if err != nil {
		text = err.Error()
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.yields[name] = append(sc.yields[name], text)
}

func (sc *goScenario) report(keys []string) reportedFacts {
	facts := reportedFacts{}
	for number, a := range sc.actors {
		a.report(facts, number)
	}
	for _, key := range keys {
		if key == slotName {
			facts["status "+key] = describeSlots(must(sc.slots.Status(sc.ctx)))
			continue
		}
		status := must(sc.locks.Status(sc.ctx, key))
		parts := []string{fmt.Sprintf("waiters=%d locked=%t", status.Waiters, must(sc.locks.Locked(sc.ctx, key)))}
		for _, h := range status.Holders {
			parts = append(parts, fmt.Sprintf("%v %s:%d #%d", h.Mode, h.Host, h.PID, h.Token))
		}
		facts["status "+key] = strings.Join(parts, separator)
		facts["value "+key] = string(must(sc.locks.ReadValue(sc.ctx, key)))
	}

	sc.mu.Lock()
	defer sc.mu.Unlock()
	for name, yields := range sc.yields {
		facts[name] = strings.Join(yields, separator)
	}
	return facts
}

var (
	goroutinePattern = regexp.MustCompile(`\ngoroutine \d+ \[(select|chan receive)?`)
	stackBuffer      [1 << 20]byte
)

// awaitIdleGoroutines returns once all other goroutines wait for a channel. Nothing else shows that
// a request for a stand-in's directory or slot has reached its queue.
func awaitIdleGoroutines() {
	for isIdle := false; !isIdle; {
		runtime.Gosched()
		stacks := stackBuffer[:runtime.Stack(stackBuffer[:], true)]
		isIdle = true
		for _, header := range goroutinePattern.FindAllSubmatch(stacks, -1) {
			isIdle = isIdle && header[1] != nil
		}
	}
}

func describeSlots(status client.KeyStatus) string {
	parts := []string{fmt.Sprintf("waiters=%d", status.Waiters)}
	for _, h := range status.Holders {
		parts = append(parts, fmt.Sprintf("%s:%d", h.Host, h.PID))
	}
	return strings.Join(parts, separator)
}
