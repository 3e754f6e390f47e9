package daemon

import (
	"io"
	"log/slog"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/lockd/spool"
)

const (
	// logWaitPerSecond lets the last lines before a panic or SIGKILL reach a healthy reader.
	logWaitPerSecond = 10 * time.Millisecond

	// flushTimeout is how long the daemon waits for a stream's reader before it reports that it is
	// ready, exits or executes another program.
	flushTimeout = 2 * time.Second
)

// streams shields the daemon from readers of its standard output and error that hang. Otherwise a
// leader's raft loop would block in a log call while its heartbeats prevent an election.
type streams struct {
	stdout, stderr *spool.Writer
}

// newStreams also returns a logger that writes to standard error.
func newStreams(o *settings.Options, stdout, stderr io.Writer) (streams, *slog.Logger) {
	s := streams{
		stdout: &spool.Writer{To: stdout, WaitPerSecond: logWaitPerSecond},
		stderr: &spool.Writer{To: stderr, WaitPerSecond: logWaitPerSecond},
	}
	log := newLogger(o, s.stderr)
	s.stderr.OnDrained = func(dropped uint64) {
		log.Error("dropped log lines, because the reader of standard error did not keep up", "lines", dropped)
	}
	return s, log
}

func (s streams) flush() {
	s.stderr.Flush(flushTimeout)
	s.stdout.Flush(flushTimeout)
}

// ReportExit is like exit.Report, but gives up if the reader hangs. A daemon that has failed must
// exit, or its service manager would not restart it.
func ReportExit(to io.Writer, err error) int {
	w := &spool.Writer{To: to}
	defer w.Flush(flushTimeout)
	return exit.Report(w, err)
}

// newLogger returns a logger with the format and level set in o.
func newLogger(o *settings.Options, to io.Writer) *slog.Logger {
	options := &slog.HandlerOptions{Level: o.LogLevel}
	if o.LogFormat == "json" {
		options.ReplaceAttr = func(_ []string, a slog.Attr) slog.Attr { // write durations as text, such as "1.5s"
			if a.Value.Kind() == slog.KindDuration {
				a.Value = slog.StringValue(a.Value.Duration().String())
			}
			return a
		}
		return slog.New(slog.NewJSONHandler(output.JSONWriter{To: to}, options))
	}
	return slog.New(slog.NewTextHandler(to, options))
}
