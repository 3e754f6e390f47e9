package supervise

import (
	"bytes"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// SurviveBrokenPipes makes a write to a broken pipe on standard error fail instead of killing this
// process. It catches SIGPIPE rather than ignoring it, because the command would inherit an ignored
// signal.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) }

// Stderr is a writer for standard error that never blocks for long. Use it while the process has a
// lock to release, so that a stalled reader cannot keep the lock held. If a write has not finished
// after a few seconds, Write returns and leaves a goroutine to complete it.
var Stderr timeoutWriter

type timeoutWriter struct{}

func (timeoutWriter) Write(line []byte) (int, error) {
	done := make(chan struct{})
	go func(line []byte) {
		defer close(done)
		_, _ = os.Stderr.Write(line) // there is nowhere to report an error
	}(bytes.Clone(line))
	select {
	case <-done:
	case <-time.After(reportDelay):
	}
	return len(line), nil
}
