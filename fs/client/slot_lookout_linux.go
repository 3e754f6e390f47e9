package client

import (
	"container/list"
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// fullStallTime is how long the head of the queue may leave a slot unused before others take it.
	fullStallTime = time.Second
	// With less than minStallTime, a lookout would take a busy head for stalled, and slow it down.
	minStallTime = fullStallTime / 16
	// stallShare is the part of a timeout that a stall may last. It leaves time to start over if the
	// head's TTL expires meanwhile.
	stallShare = 0.3
	// A lookout pauses for a tenth of the time since the last arrival or offer, within these bounds,
	// so that a crowd of commands that wait for hours costs little. A hurried one may pause less.
	minLookoutPause = 250 * time.Millisecond
	maxLookoutPause = 5 * time.Second
)

// A slotOffer invites a waiter to try one slot, without leaving the queue.
type slotOffer struct {
	slot      int
	survey    slotSurvey
	isHurried bool // see slotLookout
}

// A slotLookout notices when a semaphore's queue stands still although slots are free, as behind a
// stopped process or a dead host. It then offers each free slot to one of this process's waiters,
// oldest first. Its goroutine ends when it has no waiters.
//
// A waiter whose deadline is too close for that also joins a hurried lookout, which needs less time
// to call it a stall. Its offers are only for a try-lock, which cannot pass the head's requests.
type slotLookout struct {
	lookoutKey
	arrivals chan struct{} // capacity 1
	waiters  list.List     // of chan slotOffer; guarded by lookouts.mu

	// Only its goroutine uses the remaining fields.
	head      string    // the token of the head that was last seen next to a free slot
	checkedAt time.Time // when that was
	isStalled bool
}

type lookoutKey struct {
	dir       string
	maxSlots  int // see slotTerms
	stallTime time.Duration
}

// stallTimesFor returns the stall times of a waiter's lookouts. Halving lets similar deadlines share
// one.
func stallTimesFor(ctx context.Context) []time.Duration {
	deadline, hasDeadline := ctx.Deadline()
	limit := max(time.Until(deadline).Seconds()*stallShare, minStallTime.Seconds())
	stallTime := fullStallTime
	for hasDeadline && stallTime.Seconds() > limit {
		stallTime /= 2
	}
	return slices.Compact([]time.Duration{fullStallTime, stallTime})
}

// lookoutRegistry gives a process one lookout for each semaphore that it is waiting for.
type lookoutRegistry struct {
	mu    sync.Mutex
	byKey map[lookoutKey]*slotLookout
}

var lookouts = lookoutRegistry{byKey: map[lookoutKey]*slotLookout{}}

func (r *lookoutRegistry) join(key lookoutKey, offers chan slotOffer) (leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.byKey[key]
	if l == nil {
		l = &slotLookout{lookoutKey: key, arrivals: make(chan struct{}, 1)}
		r.byKey[key] = l
		go l.run()
	}
	l.wakeUp()

	waiter := l.waiters.PushBack(offers)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		l.waiters.Remove(waiter)
		if l.waiters.Len() == 0 {
			l.wakeUp()
		}
	}
}

// retireIfIdle reports whether l has no waiters, and will get none.
func (r *lookoutRegistry) retireIfIdle(l *slotLookout) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l.waiters.Len() > 0 {
		return false
	}
	delete(r.byKey, l.lookoutKey)
	return true
}

// oldestWaiters returns at most limit of l's waiters.
func (r *lookoutRegistry) oldestWaiters(l *slotLookout, limit int) (waiters []chan slotOffer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for e := l.waiters.Front(); e != nil && len(waiters) < limit; e = e.Next() {
		waiters = append(waiters, e.Value.(chan slotOffer))
	}
	return waiters
}

func (l *slotLookout) wakeUp() {
	select {
	case l.arrivals <- struct{}{}:
	default:
	}
}

func (l *slotLookout) run() {
	minPause := min(l.stallTime/2, minLookoutPause)
	activeAt := time.Now()
	for {
		pause := time.After(min(time.Since(activeAt)/10, maxLookoutPause))
		// With a fixed pause, one process could always look just before the others.
		time.Sleep(minPause/2 + rand.N(minPause))
		if len(l.arrivals) > 0 {
			pause = nil
		}
		select {
		case <-l.arrivals:
			activeAt = time.Now()
		case <-pause:
		}
		if lookouts.retireIfIdle(l) {
			return
		}
		if hasOffered := l.look(); hasOffered {
			activeAt = time.Now()
		}
	}
}

func (l *slotLookout) look() (hasOffered bool) {
	survey, err := surveySlots(l.dir, slotTerms{maxSlots: l.maxSlots})
	if err != nil {
		return false // the waiters' own requests report it
	}
	free := withoutSlots(slotOrder(l.dir, survey.usable), survey.held)
	if len(free) == 0 {
		return false
	}
	if time.Since(l.checkedAt) >= l.stallTime {
		l.checkQueue()
	}
	if !l.isStalled {
		return false
	}

	rand.Shuffle(len(free), func(i, j int) { free[i], free[j] = free[j], free[i] })
	for i, waiter := range lookouts.oldestWaiters(l, len(free)) {
		select {
		case waiter <- slotOffer{slot: free[i], survey: survey, isHurried: l.stallTime < fullStallTime}:
		default: // it is still busy with the last one
		}
	}
	return true
}

// checkQueue uses attributes, because the posix view has no status alias.
func (l *slotLookout) checkQueue() {
	previousHead := l.head
	if l.queueAttribute("holders") == "1" {
		l.head = l.queueAttribute("token")
		l.isStalled = l.head == previousHead && l.head != "" && l.head != "0"
	} else {
		l.head = ""
		l.isStalled = l.queueAttribute("silent") != "" || l.queueAttribute("silent-waiter") != ""
	}
	l.checkedAt = time.Now()
}

func (l *slotLookout) queueAttribute(name string) string {
	return readAttribute(filepath.Join(l.dir, queueName), name)
}

// readAttribute returns "" if the attribute user.lockfs.NAME cannot be read.
func readAttribute(path, name string) string {
	var text [256]byte
	size, _ := retryInterrupted(func() (int, error) {
		return unix.Getxattr(path, "user.lockfs."+name, text[:])
	})
	return string(text[:max(size, 0)])
}
