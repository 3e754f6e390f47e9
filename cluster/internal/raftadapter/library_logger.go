package raftadapter

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// LibraryLogger forwards the log output of raft and raft-wal to slog. These libraries log every
// step at Info and routine elections at Warn, so all levels are lowered by one, and routineMessages
// are lowered to Debug. Warnings and errors, which repeat for as long as a host is unreachable, are
// logged at most once a minute each.
type LibraryLogger struct {
	to   *slog.Logger
	name string
	rate *ratelog.Log    // nil disables rate limiting
	stop <-chan struct{} // once closed, everything is logged at Debug
	args []any
}

// NewLibraryLogger returns a logger for the named library component. The stop channel must be
// closed when the node closes.
func NewLibraryLogger(to *slog.Logger, name string, rate *ratelog.Log, stop <-chan struct{}) *LibraryLogger {
	return &LibraryLogger{to: to, name: name, rate: rate, stop: stop}
}

var _ hclog.Logger = (*LibraryLogger)(nil)

// routineMessages are messages that raft logs at Warn or Error although they are part of normal
// operation.
var routineMessages = map[string]bool{
	"heartbeat timeout reached, starting election":        true,
	"Election timeout reached, restarting election":       true,
	"not part of stable configuration, aborting election": true,
	"no known peers, aborting election":                   true,
	"failed to commit logs":                               true, // storage.Directory logs it once
	"failed to take snapshot":                             true, // cluster.Node logs it
	"skipping application of old log":                     true,
	// A connection broke. The host that opened it logs the failure.
	"failed to decode incoming command": true,
	"failed to flush response":          true,
}

// hintRefusals are the warnings that raft prints when a follower rejects a hint (commit_hinter.go).
// It is safe to suppress them, because the leader prints its own warning when real entries are
// rejected.
var hintRefusals = map[string]bool{"failed to get previous log": true, "previous log term mis-match": true}

// hostArgs are the log keys whose values name another host. They let the logger rate-limit messages
// separately for each host.
var hostArgs = map[any]bool{"peer": true, "target": true, "from": true, "candidate": true, "server-id": true}

// isDue reports whether the rate limit allows a line to be logged, and how many similar lines were
// suppressed since the last one.
func (l *LibraryLogger) isDue(level hclog.Level, msg string, args []any) (unlogged int, due bool) {
	if l.rate == nil || level < hclog.Warn {
		return 0, true
	}
	key := l.name + ": " + msg
	if len(args) > 1 && hostArgs[args[0]] {
		key += fmt.Sprint(" ", args[1])
	}
	return l.rate.IsDue(key)
}

// level maps a library log level to an slog level.
func (l *LibraryLogger) level(level hclog.Level, msg string) slog.Level {
	switch {
	case level <= hclog.Info, routineMessages[msg]:
		return slog.LevelDebug
	case level == hclog.Warn:
		return slog.LevelInfo
	}
	return slog.LevelWarn
}

func (l *LibraryLogger) Log(level hclog.Level, msg string, args ...any) {
	isVerbose := level <= hclog.Debug && level != hclog.NoLevel
	if isVerbose || hintRefusals[msg] {
		return
	}

	to := l.level(level, msg)
	if slices.ContainsFunc(args, func(a any) bool { err, is := a.(error); return is && wire.IsRefusal(err, wire.Starting) }) {
		to = slog.LevelDebug // that host is starting, or has yet to learn that it has joined
	}
	select {
	case <-l.stop:
		to = slog.LevelDebug
	default:
	}

	if !l.to.Enabled(context.Background(), to) {
		return
	}
	unlogged, due := l.isDue(level, msg, args)
	if !due {
		return
	}

	all := l.formatArgs(args)
	if unlogged > 0 {
		all = append(all, "unlogged", unlogged)
	}
	l.to.Log(context.Background(), to, msg, all...)
}

// formatArgs returns the logger's own arguments followed by args, as key-value pairs for slog.
func (l *LibraryLogger) formatArgs(args []any) []any {
	all := make([]any, 0, len(l.args)+len(args))
	for _, a := range append(append(all, l.args...), args...) {
		if f, ok := a.(hclog.Format); ok && len(f) > 1 {
			a = fmt.Sprintf(f[0].(string), f[1:]...)
		}
		all = append(all, a)
	}
	if len(all)%2 == 1 {
		all = append(all, "")
	}
	return all
}

func (l *LibraryLogger) Trace(string, ...any)          {}
func (l *LibraryLogger) Debug(string, ...any)          {}
func (l *LibraryLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *LibraryLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *LibraryLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }
func (l *LibraryLogger) IsTrace() bool                 { return false }
func (l *LibraryLogger) IsDebug() bool                 { return false }
func (l *LibraryLogger) IsInfo() bool                  { return l.to.Enabled(context.Background(), slog.LevelDebug) }
func (l *LibraryLogger) IsWarn() bool                  { return true }
func (l *LibraryLogger) IsError() bool                 { return true }
func (l *LibraryLogger) ImpliedArgs() []any            { return l.args }
func (l *LibraryLogger) Name() string                  { return l.name }
func (l *LibraryLogger) SetLevel(hclog.Level)          {}
func (l *LibraryLogger) GetLevel() hclog.Level         { return hclog.Info }
func (l *LibraryLogger) ResetNamed(n string) hclog.Logger {
	return &LibraryLogger{to: l.to, name: n, rate: l.rate, stop: l.stop, args: l.args}
}

func (l *LibraryLogger) Named(n string) hclog.Logger {
	if l.name != "" {
		n = l.name + "." + n
	}
	return l.ResetNamed(n)
}

func (l *LibraryLogger) With(args ...any) hclog.Logger {
	return &LibraryLogger{to: l.to, name: l.name, rate: l.rate, stop: l.stop, args: append(append([]any(nil), l.args...), args...)}
}

func (l *LibraryLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return lineWriter{l} }

func (l *LibraryLogger) StandardLogger(o *hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(o), "", 0)
}

// lineWriter logs each line written to it.
type lineWriter struct{ l *LibraryLogger }

func (w lineWriter) Write(b []byte) (int, error) {
	w.l.Info(string(b))
	return len(b), nil
}
