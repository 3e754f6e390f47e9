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

// probeSignal lets the main `lockfs run` process find out whether a helper process has reported all
// the signals that it has received. On a busy machine, a helper may not run for a long time, so its
// silence proves nothing. A helper reports probeSignal like any other signal, so that report shows
// that the helper has caught up.
const probeSignal unix.Signal = 60

// threadLag is how long to keep waiting after a helper process has replied to probeSignal, because
// another of its threads may still be about to report an earlier signal.
const threadLag = 30 * time.Millisecond

// probeTimeout limits the wait for a reply to probeSignal, in case the recipient is stopped.
const probeTimeout = 2 * time.Second

// forwardedSignals lists the signals that `lockfs run` forwards to the command. The value is true
// if the signal goes to the command's whole process group, as it would from a terminal.
var forwardedSignals = map[unix.Signal]bool{
	unix.SIGHUP: true, unix.SIGINT: true, unix.SIGQUIT: true, unix.SIGTERM: true, unix.SIGCONT: true,
	unix.SIGUSR1: false, unix.SIGUSR2: false, unix.SIGALRM: false, unix.SIGWINCH: false,
}

// notifyForwarded subscribes a channel to the signals in forwardedSignals, except for those that
// were already ignored when this process started.
func notifyForwarded(signals chan<- os.Signal) {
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

// receiverDelays specifies how long to wait before acting on a signal, depending on which process
// of `lockfs run` received it. The delay gives the other processes time to report the same signal.
var receiverDelays = [...]time.Duration{bySupervisor: 50 * time.Millisecond, byReaper: 500 * time.Millisecond, byListener: 500 * time.Millisecond}

// A receipt records that one of the processes of `lockfs run` received a signal.
type receipt struct {
	receiver receiver
	sig      unix.Signal
}

// A signalFilter decides which signals `lockfs run` must forward, so that the command receives each
// signal only once. A signal that was sent to the command's process group has already reached the
// command. The filter recognizes such signals because a helper process receives them too, and
// reports them. The two helpers are the reaper, which is the command's parent, and the listener
// (see listenerName).
type signalFilter struct {
	pending []*receipt
	due     chan *receipt // delivers each receipt after its delay

	probed           []*receipt // the supervisor's receipts that await the replies to a probe
	awaitsProbeReply [byListener + 1]bool
}

// probe postpones the decision whether to forward a signal, and reports whether it did so. The
// decision depends on whether the helper processes of `lockfs run` received the same signal. probe
// sends them probeSignal, whose reply shows that they have reported all earlier signals.
//
// probe acts only on a pending signal that the main process received, and only once per signal. The
// integer arguments are the helpers' PIDs, with 0 for a helper that is not running.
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

// add records that a process has received a signal, or has replied to probeSignal.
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

// settle reports whether a received signal must be forwarded to the command. If several processes
// of `lockfs run` received the same signal, it was sent more widely and may have reached the
// command already. settle is therefore called only after the other processes have had time to
// report the signal. It removes r and their reports from f.pending.
func (f *signalFilter) settle(r *receipt, isInListenersGroup bool) bool {
	if !f.take(func(other *receipt) bool { return other == r }) {
		return false
	}
	had := func(by receiver) bool {
		return r.receiver == by || f.take(func(other *receipt) bool { return *other == receipt{by, r.sig} })
	}
	supervisor, reaper, listener := had(bySupervisor), had(byReaper), had(byListener)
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
