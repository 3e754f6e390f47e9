package top

import (
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// A readResult is the outcome of reading the cluster's hosts and locks in the background.
type readResult struct {
	sample
	err error
}

// runInteractive shows the locks on a terminal, and keeps refreshing them until the user quits.
func (w *monitor) runInteractive(t *terminal) error {
	s := &screen{selection: w.selection}
	first, err := w.readSample()
	if err != nil && !first.hasNoLease {
		return err
	}
	s.last = first

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGWINCH, unix.SIGCONT)
	defer signal.Stop(signals)
	if err := t.start(); err != nil {
		return err
	}
	defer t.restore()

	keys := make(chan key)
	go t.readKeys(keys)
	readings := make(chan readResult, 1)
	next := time.NewTimer(pauseAfter(first.readTime))
	defer next.Stop()

	for {
		width, height := t.size()
		if err := t.draw(s.render(width, height, time.Now())); err != nil {
			return err
		}

		select {
		case k, more := <-keys:
			if k == keySuspend {
				if err := t.suspend(signals); err != nil {
					return err
				}
				continue
			}
			if !more || s.handleKey(k, height) {
				return nil
			}
		case sig := <-signals:
			if sig != unix.SIGWINCH && sig != unix.SIGCONT {
				return nil
			}
		case <-next.C: // read in the background, so that keys stay responsive
			go func() {
				r, err := w.readSample()
				readings <- readResult{r, err}
			}()
		case r := <-readings:
			if r.err != nil && !r.hasNoLease { // an outage is worth watching
				return r.err
			}
			s.last = r.sample
			next.Reset(pauseAfter(r.readTime))
		}
	}
}

// suspend implements Ctrl-Z: it restores the terminal and stops the process group. It switches back
// to raw mode when the job is resumed.
func (t *terminal) suspend(signals <-chan os.Signal) error {
	t.restore()
	if err := unix.Kill(0, unix.SIGTSTP); err != nil {
		return err
	}
	orphaned := time.After(time.Second) // SIGTSTP has no effect in an orphaned process group
	for {
		select {
		case sig := <-signals:
			if sig != unix.SIGCONT {
				continue
			}
		case <-orphaned:
		}
		return t.start()
	}
}
