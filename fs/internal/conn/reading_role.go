package conn

import "sync/atomic"

// readingRole is the right to read requests from the device. One goroutine at a time holds it.
type readingRole struct {
	handover     chan struct{} // passes the role to a spare reader
	spareReaders atomic.Int32  // readers that wait for the role
	done         chan struct{} // closed when the reading has ended

	// current is the unique of the request that the holder of the role is handling; 0 while it
	// reads or writes. Only the holder sets it to 0, either in Park or after the handler has
	// returned.
	current     atomic.Uint64
	lastCurrent atomic.Uint64 // current at the last call of Alive

	// These belong to the holder.
	busyPoll busyPoll
	queue    fairQueue
	frame    *frame // of the current request
	err      error  // why the reading has ended
}

// maxSpareReaders is how many goroutines without the role are kept to take it over later. A new goroutine
// has to grow its stack first, which is a twelfth of the cost of a request that parks.
const maxSpareReaders = 64

// await waits for the role as a spare reader. It returns false if there are enough spare readers or
// the reading has ended.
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

// handOverRole passes the reading role to a spare reader, or to a new one.
func (l *Loop) handOverRole() {
	select {
	case l.role.handover <- struct{}{}:
	default:
		l.goroutines.Add(1)
		go l.runReader()
	}
}

// runReader is the body of a goroutine that starts with the reading role. The caller has added it
// to l.goroutines.
func (l *Loop) runReader() {
	defer l.goroutines.Done()
	for l.readRequests() && l.role.await() {
	}
}

// IsAlive reports whether the loop makes progress: since the last call it has waited for the kernel
// or started another request. False means that one handler has held the reading role all the time,
// so no other request is served. A loop that has ended is alive. Only one goroutine may call Alive.
func (l *Loop) IsAlive() bool {
	current := l.role.current.Load()
	return l.role.lastCurrent.Swap(current) != current || current == 0
}
