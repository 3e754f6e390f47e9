package supervise

import (
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// standbyExtension is how far a standby moves the service's deadlines ahead. The command has at
	// least that long for its first notification. It is systemd's default for TimeoutStartSec=.
	standbyExtension = 90 * time.Second
	// standbyDelay is how long a request may take without extending any deadline.
	standbyDelay    = 500 * time.Millisecond
	standbyInterval = 10 * time.Second
)

// A Standby keeps a service alive while its main process waits for a lock. Outside a service, it does
// nothing. The zero value is ready for use.
//
// A standby does not claim to be ready, because other units would take that for the command's word.
// Nor does it send WATCHDOG=1, which would start the watchdog of a service that is still activating,
// and so cut the command's start short. EXTEND_TIMEOUT_USEC postpones whichever timer is running.
type Standby struct {
	ended   chan struct{} // nil unless it has been started
	running sync.WaitGroup
}

// Start says that the wait for the lock on path begins.
func (s *Standby) Start(path string) {
	IgnoreReloads() // the command will read its configuration when it starts
	if !isService {
		return
	}
	s.ended = make(chan struct{})

	signals := make(chan os.Signal, 16)
	signal.Notify(signals, unix.SIGCONT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM, unix.SIGWINCH)
	signal.Notify(signals, slices.DeleteFunc(ServiceSignals(), func(sig os.Signal) bool { return sig == unix.SIGABRT })...)
	if !signal.Ignored(unix.SIGHUP) {
		signal.Notify(signals, unix.SIGHUP)
	}
	s.running.Go(func() { s.obeyStop(signals) })

	if manager, isListening := findManager(); isListening {
		s.running.Go(func() { s.extendDeadlines(manager, path) })
	}
}

// obeyStop ends the wait if the unit is stopped with a KillSignal= that a standby ignores. The
// extensions would postpone the stop's timeout forever. systemd sends SIGCONT along with the signal
// for a stop, and not with that for a reload. The two can arrive in either order.
func (s *Standby) obeyStop(signals chan os.Signal) {
	defer signal.Stop(signals)
	var gotContinue, gotOther bool
	for !gotContinue || !gotOther {
		select {
		case <-s.ended:
			return
		case sig := <-signals:
			gotContinue = gotContinue || sig == unix.SIGCONT
			gotOther = gotOther || sig != unix.SIGCONT
		}
	}
	_ = unix.Kill(os.Getpid(), unix.SIGTERM) // cannot fail for our own process
}

// End says that the wait is over. It may be called repeatedly.
func (s *Standby) End() {
	if s.ended != nil {
		close(s.ended)
		s.running.Wait()
		s.ended = nil
	}
}

func (s *Standby) extendDeadlines(manager manager, path string) {
	delay := standbyDelay
	if micros, err := strconv.ParseUint(os.Getenv("WATCHDOG_USEC"), 10, 52); err == nil {
		delay = min(delay, time.Duration(micros)*time.Microsecond/4)
	}
	select {
	case <-s.ended:
		return
	case <-time.After(delay):
	}

	extend := func(status string) {
		manager.send(notification{text: fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=%s", standbyExtension.Microseconds(), status)})
	}
	for ticks := time.Tick(standbyInterval); ; {
		extend(fmt.Sprintf("waiting for the lock %q", path))
		select {
		case <-ticks:
		case <-s.ended:
			extend("")
			return
		}
	}
}
