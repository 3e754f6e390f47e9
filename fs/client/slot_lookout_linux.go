package client

import (
	"container/list"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// stallTime is how long the head of the queue may leave a slot unused before others take it.
	stallTime = time.Second
	// A lookout pauses for a tenth of the time since the last arrival or offer, within these bounds,
	// so that a crowd of commands that wait for hours costs little.
	minLookoutPause = 250 * time.Millisecond
	maxLookoutPause = 5 * time.Second
)

// A slotOffer invites a waiter to try one slot, without leaving the queue.
type slotOffer struct {
	slot   int
	survey slotSurvey
}

// A slotLookout notices when a semaphore's queue stands still although slots are free, as behind a
// stopped process or a dead host. It then offers each free slot to one of this process's waiters,
// oldest first. Its goroutine ends when it has no waiters.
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
	dir      string
	maxSlots int // see slotTerms
}

// lookoutRegistry gives a process one lookout for each semaphore that it is waiting for.
type lookoutRegistry struct {
	mu    sync.Mutex
	byKey map[lookoutKey]*slotLookout
}

var lookouts = lookoutRegistry{byKey: map[lookoutKey]*slotLookout{}}

func (r *lookoutRegistry) join(key lookoutKey) (offers <-chan slotOffer, leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.byKey[key]
	if l == nil {
		l = &slotLookout{lookoutKey: key, arrivals: make(chan struct{}, 1)}
		r.byKey[key] = l
		go l.run()
	}
	l.wakeUp()

	channel := make(chan slotOffer, 1)
	waiter := l.waiters.PushBack(channel)
	return channel, func() {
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
	activeAt := time.Now()
	for {
		pause := time.After(min(time.Since(activeAt)/10, maxLookoutPause))
		// With a fixed pause, one process could always look just before the others.
		time.Sleep(minLookoutPause/2 + rand.N(minLookoutPause))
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
	if time.Since(l.checkedAt) >= stallTime {
		l.checkQueue()
	}
	if !l.isStalled {
		return false
	}

	rand.Shuffle(len(free), func(i, j int) { free[i], free[j] = free[j], free[i] })
	for i, waiter := range lookouts.oldestWaiters(l, len(free)) {
		select {
		case waiter <- slotOffer{slot: free[i], survey: survey}:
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
