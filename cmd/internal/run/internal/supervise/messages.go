package supervise

import (
	"bytes"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// SurviveBrokenPipes makes a write to a standard error without a reader fail, instead of killing
// this process. Unlike an ignored signal, this is not inherited by the command.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) }

// Stderr is standard error for a process that still has a lock to release. If the reader has
// stalled, a write returns after a few seconds, and continues in the background.
var Stderr timeoutWriter

type timeoutWriter struct{}

func (timeoutWriter) Write(line []byte) (int, error) {
	done := make(chan struct{})
	go func(line []byte) {
		defer close(done)
		_, _ = os.Stderr.Write(line) // there is no other place to report that
	}(bytes.Clone(line))
	select {
	case <-done:
	case <-time.After(reportDelay):
	}
	return len(line), nil
}
