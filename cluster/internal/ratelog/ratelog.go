// Package ratelog logs repeated events at most once a minute.
package ratelog

import (
	"log/slog"
	"sync"
	"time"
)

const (
	period  = time.Minute // between two lines about the same event
	maxKeys = 256         // events that are told apart
)

// Log logs each event at most once a minute. The next line about an event says how many were not
// logged.
type Log struct {
	log *slog.Logger

	mu     sync.Mutex
	events map[string]*event // by key
}

type event struct {
	logged   time.Time
	unlogged int // since then
}

// New returns a Log that logs to another logger.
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

// IsDue reports whether the caller should log the event with this key, and how many were not logged
// since the last time. If there are too many keys, the further ones count as one event.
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
	unlogged, e.unlogged, e.logged = e.unlogged, 0, now
	return unlogged, true
}
