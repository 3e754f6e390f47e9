// Package ratelog logs repeated events at most once a minute.
package ratelog

import (
	"log/slog"
	"sync"
	"time"
)

const (
	period  = time.Minute // minimum time between two lines with the same key
	maxKeys = 256         // maximum number of distinct keys tracked
)

// Log logs each kind of event at most once a minute. The next line for that event reports how many
// occurrences were suppressed.
type Log struct {
	log *slog.Logger

	mu     sync.Mutex
	events map[string]*event // by key
}

type event struct {
	logged   time.Time
	unlogged int // occurrences suppressed since logged
}

// New returns a Log that writes to log.
func New(log *slog.Logger) *Log { return &Log{log: log, events: map[string]*event{}} }

// Warn logs a message, unless one with this key was logged in the last minute.
func (l *Log) Warn(key, msg string, args ...any) {
	unlogged, due := l.IsDue(key)
	if !due {
		return
	}
	if unlogged > 0 {
		args = append(args, "unlogged", unlogged)
	}
	l.log.Warn(msg, args...)
}

// IsDue reports whether the caller should log the event with the given key, and how many
// occurrences were suppressed since it was last logged. Once maxKeys keys are being tracked, all
// new keys share one rate limit.
func (l *Log) IsDue(key string) (unlogged int, due bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()

	e := l.events[key]
	if e == nil && len(l.events) >= maxKeys {
		for k, old := range l.events {
			if now.Sub(old.logged) >= period {
				delete(l.events, k)
			}
		}
		if len(l.events) >= maxKeys {
			key = ""
			e = l.events[key]
		}
	}

	if e == nil {
		l.events[key] = &event{logged: now}
		return 0, true
	}
	if now.Sub(e.logged) < period {
		e.unlogged++
		return 0, false
	}
	unlogged = e.unlogged
	e.unlogged = 0
	e.logged = now
	return unlogged, true
}
