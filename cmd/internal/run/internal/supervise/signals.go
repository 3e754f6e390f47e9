package supervise

import (
	"os"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A signal that is sent to run must reach the command exactly once. It may have got there by
// itself: a service manager signals every process, and a terminal the whole process group. No
// process can see that from the signal. So the supervisor waits a moment, and then asks the other
// processes of run whether they have had it too.

// probeSignal is that question. A process reports it like any other signal, so its answer shows
// that it has had a processor, however busy the machine is.
const probeSignal unix.Signal = 60

// threadLag is how much later than that answer another thread may report an earlier signal.
const threadLag = 30 * time.Millisecond

// probeTimeout limits the wait for the answer of a process that is stopped.
const probeTimeout = 2 * time.Second

// forwardedSignals are the signals that run forwards to the command. The value is true for those
// that go to its whole process group, as from a terminal.
var forwardedSignals = map[unix.Signal]bool{
	unix.SIGHUP: true, unix.SIGINT: true, unix.SIGQUIT: true, unix.SIGTERM: true, unix.SIGCONT: true,
	unix.SIGUSR1: false, unix.SIGUSR2: false, unix.SIGALRM: false, unix.SIGWINCH: false,
}

// notifyForwarded relays the forwarded signals to a channel, except those that the caller ignores.
func notifyForwarded(signals chan<- os.Signal) {
	for sig := range forwardedSignals {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
}

// A receiver is one of the processes of run.
type receiver int

const (
	bySupervisor receiver = iota
	byReaper
	byListener
)

// receiverDelays say how long a signal waits for the same one at the other receivers.
var receiverDelays = [...]time.Duration{bySupervisor: 50 * time.Millisecond, byReaper: 500 * time.Millisecond, byListener: 500 * time.Millisecond}

// A receipt says that a process has had a signal.
type receipt struct {
	receiver receiver
	sig      unix.Signal
}

// A signalFilter decides which signals are forwarded.
type signalFilter struct {
	pending []*receipt
	due     chan *receipt // gets each one after its delay

	probed           []*receipt // of the supervisor; they wait for the answers to a probe
	awaitsProbeReply [byListener + 1]bool
}

// probe asks the processes with these PIDs for their signals, unless it has done so for this
// receipt before. A PID of 0 stands for none. It reports whether the receipt is due again later.
func (f *signalFilter) probe(r *receipt, reaper, listener int) bool {
	if i := slices.Index(f.probed, r); i >= 0 {
		f.probed = slices.Delete(f.probed, i, i+1)
		return false
	}
	if r.receiver != bySupervisor || !slices.Contains(f.pending, r) {
		return false
	}
	for by, pid := range map[receiver]int{byReaper: reaper, byListener: listener} {
		f.awaitsProbeReply[by] = pid != 0
		if pid != 0 {
			signalProcess(pid, probeSignal)
		}
	}
	f.probed = append(f.probed, r)
	time.AfterFunc(probeTimeout, func() { f.due <- r })
	return true
}

// add notes that a process has had a signal.
func (f *signalFilter) add(by receiver, sig unix.Signal) {
	if sig == probeSignal {
		f.awaitsProbeReply[by] = false
		if !slices.Contains(f.awaitsProbeReply[:], true) {
			for _, r := range f.probed {
				time.AfterFunc(threadLag, func() { f.due <- r })
			}
		}
		return
	}
	r := &receipt{by, sig}
	f.pending = append(f.pending, r)
	time.AfterFunc(receiverDelays[by], func() { f.due <- r })
}

// settle removes a receipt that is due, and those of other processes for the same signal. It
// reports whether the command still needs the signal.
func (f *signalFilter) settle(r *receipt, isInListenersGroup bool) bool {
	if !f.take(func(other *receipt) bool { return other == r }) {
		return false
	}
	had := func(by receiver) bool {
		return r.receiver == by || f.take(func(other *receipt) bool { return *other == receipt{by, r.sig} })
	}
	supervisor, reaper, listener := had(bySupervisor), had(byReaper), had(byListener)
	if !supervisor {
		return reaper && r.sig != unix.SIGCONT // the supervisor wakes the reaper with that
	}
	return !reaper && (!listener || !isInListenersGroup)
}

// take removes the oldest receipt that matches, and reports whether there was one.
func (f *signalFilter) take(matches func(*receipt) bool) bool {
	i := slices.IndexFunc(f.pending, matches)
	if i >= 0 {
		f.pending = slices.Delete(f.pending, i, i+1)
	}
	return i >= 0
}
