package conn

import "sync/atomic"

// readingRole is the right to read requests from the device. One goroutine at a time holds it.
type readingRole struct {
	handover     chan struct{} // passes the role to a spare reader
	spareReaders atomic.Int32  // readers that wait for the role
	done         chan struct{} // closed when the reading has ended

	// current is the ID of the request whose handler is running on the reading goroutine, or 0 if
	// there is none. Only that goroutine clears the field, in Park or after the handler returns.
	current     atomic.Uint64
	lastCurrent atomic.Uint64 // value of current at the last call to IsAlive

	// Only the goroutine that is currently reading requests may access these fields.
	busyPoll busyPoll
	queue    fairQueue
	frame    *frame // frame of the current request
	err      error  // why the reading has ended
}

// maxSpareReaders is how many idle goroutines are kept ready to take over reading when a request
// parks. Reusing a goroutine avoids growing a new stack, and so saves about a twelfth of the cost
// of parking.
const maxSpareReaders = 64

// await blocks a spare goroutine until it must take over reading requests. It returns false if
// there are already enough spare goroutines, or if reading has ended.
func (r *readingRole) await() bool {
	defer r.spareReaders.Add(-1)
	if r.spareReaders.Add(1) > maxSpareReaders {
		return false
	}
	select {
	case <-r.handover:
		return true
	case <-r.done:
		return false
	}
}

// handOverRole passes the job of reading requests to a spare goroutine, or starts a new goroutine
// if no spare one is waiting.
func (l *Loop) handOverRole() {
	select {
	case l.role.handover <- struct{}{}:
	default:
		l.goroutines.Add(1)
		go l.runReader()
	}
}

// runReader is the main function of a goroutine that is started to take over reading requests. The
// caller must already have added the goroutine to l.goroutines.
func (l *Loop) runReader() {
	defer l.goroutines.Done()
	for l.readRequests() && l.role.await() {
	}
}

// IsAlive reports whether the loop is making progress: it is between requests, or has started a new
// one since the last call. False means that the same handler has been running since the last call
// and has not parked. Such a handler blocks all other requests. A loop that has ended counts as
// alive. Only one goroutine may call IsAlive.
func (l *Loop) IsAlive() bool {
	current := l.role.current.Load()
	return l.role.lastCurrent.Swap(current) != current || current == 0
}
