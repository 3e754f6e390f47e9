package supervise

import (
	"os"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A signal sent to `lockfs run` must reach the command exactly once. The command may already have
// received it directly, because a service manager signals every process and a terminal signals the
// whole process group. The signal itself does not reveal this. The supervisor therefore waits
// briefly, and then checks whether the reaper or the listener received it too.

// probeSignal is a signal that the main `lockfs run` process sends to its helper processes, to
// check that they have caught up. A helper reports every signal that it receives, but on a busy
// machine it may do so late. Once it has reported probeSignal, the main process can assume that no
// earlier signals are outstanding.
const probeSignal unix.Signal = 60

// threadLag is how long `lockfs run` allows for signals to be reported out of order. Its helper
// processes receive signals on several threads, so one signal can overtake an earlier one.
const threadLag = 30 * time.Millisecond

// probeTimeout limits how long `lockfs run` waits for its helper processes to report that they have
// received probeSignal. A stopped helper would never do so.
const probeTimeout = 2 * time.Second

// forwardedSignals lists the signals that `lockfs run` forwards to the command. The value is true
// if the signal goes to the command's whole process group, as it would from a terminal. The main
// process of a service forwards ServiceSignals too, and sends every signal to the command alone.
var forwardedSignals = map[unix.Signal]bool{
	unix.SIGHUP: true, unix.SIGINT: true, unix.SIGQUIT: true, unix.SIGTERM: true, unix.SIGCONT: true,
	unix.SIGUSR1: false, unix.SIGUSR2: false, unix.SIGALRM: false, unix.SIGWINCH: false,
}

// notifyForwarded subscribes a channel to the signals in forwardedSignals, except for those that
// were already ignored when this process started.
func notifyForwarded(signals chan<- os.Signal, isService bool) {
	if isService {
		signal.Notify(signals, ServiceSignals()...)
	}
	for sig := range forwardedSignals {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
}

// A receiver identifies which of the processes of `lockfs run` received a signal.
type receiver int

const (
	bySupervisor receiver = iota
	byReaper
	byListener
)

// receiverDelays gives the time to wait before deciding whether to forward a signal to the command.
// `lockfs run` consists of several processes, and the index is the one that received the signal.
// The decision depends on whether the others receive it too (see signalFilter).
var receiverDelays = [...]time.Duration{bySupervisor: 50 * time.Millisecond, byReaper: 500 * time.Millisecond, byListener: 500 * time.Millisecond}

// A receipt records that one of the processes of `lockfs run` received a signal.
type receipt struct {
	receiver receiver
	sig      unix.Signal
}

// A signalFilter decides which signals `lockfs run` must forward, so that the command receives each
// signal only once. A signal that was sent to a whole process group may have reached the command
// already.
//
// To recognize such signals, the filter relies on two helper processes: the reaper, which is the
// command's parent, and the listener (see listenerName). Both report the signals that they receive.
// A signal that was sent only to the main process reaches neither of them.
type signalFilter struct {
	pending []*receipt
	due     chan *receipt // delivers each receipt after its delay

	probed           []*receipt // the supervisor's receipts that await the replies to a probe
	awaitsProbeReply [byListener + 1]bool
}

// probe finds out whether the helper processes of `lockfs run` also received the signal that r
// records. It sends probeSignal to each helper as a marker: a helper that reports the marker should
// have reported all earlier signals too. When all have done so, or after probeTimeout, r is
// requeued on f.due.
//
// probe returns true if the caller must wait for r to be requeued. That happens at most once per
// receipt, and only if the main process received the signal. Pass 0 as reaper or listener if that
// helper is not running.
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

// add records that one of the processes of `lockfs run` has received a signal. probeSignal is
// special: it shows only that the process has caught up with reporting its signals.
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

// settle reports whether the signal in r must be forwarded to the command. It removes r, and any
// duplicates from other processes, from f.pending.
//
// `lockfs run` consists of several processes. If more than one received the signal, it was probably
// sent to a whole group, and the command may have it already. The caller must therefore give all of
// them time to report the signal first.
func (f *signalFilter) settle(r *receipt, isInListenersGroup bool) bool {
	if !f.take(func(other *receipt) bool { return other == r }) {
		return false
	}
	had := func(by receiver) bool {
		return r.receiver == by || f.take(func(other *receipt) bool { return *other == receipt{by, r.sig} })
	}
	supervisor := had(bySupervisor)
	reaper := had(byReaper)
	listener := had(byListener)
	if !supervisor {
		return reaper && r.sig != unix.SIGCONT // the supervisor sends SIGCONT to wake the reaper
	}
	return !reaper && (!listener || !isInListenersGroup)
}

// take removes the oldest pending signal that satisfies the predicate, and reports whether there
// was one.
func (f *signalFilter) take(matches func(*receipt) bool) bool {
	i := slices.IndexFunc(f.pending, matches)
	if i >= 0 {
		f.pending = slices.Delete(f.pending, i, i+1)
	}
	return i >= 0
}
