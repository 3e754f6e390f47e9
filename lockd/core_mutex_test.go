package lockd

import (
	"runtime"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// These methods shadow the ones that hostMutex gets from its embedded fields, which enables the
// checks in all of this package's tests without a build tag.

// AssertHeld panics if the mutex is free. It cannot tell which goroutine holds it.
func (m *hostMutex) AssertHeld() {
	if m.TryLock() {
		m.Mutex.Unlock()
		panic("the caller does not hold the host's mutex")
	}
}

// AssertNotHeld panics if the mutex stays locked for 30 s, which suggests that the caller holds it.
func (m *hostMutex) AssertNotHeld() { m.assertFreeWithin(30 * time.Second) }

func (m *hostMutex) assertFreeWithin(limit time.Duration) {
	// Use the real clock, because package time stands still in a synctest bubble.
	for began := boottime.Now(); !m.TryLock(); runtime.Gosched() {
		if boottime.Now()-began > limit {
			panic("the caller holds the host's mutex")
		}
	}
	m.Mutex.Unlock()
}

// Unlock panics if the caller should have used Host.unlock instead.
func (m *hostMutex) Unlock() {
	hasOutput := m.hasUnflushedOutput != nil && m.hasUnflushedOutput()
	m.Mutex.Unlock()
	if hasOutput {
		panic("mu.Unlock leaves output behind: call Host.unlock")
	}
}

func TestMisuseOfTheMutexPanics(t *testing.T) {
	for name, misuse := range map[string]func(h *Host){
		"not held":                    func(h *Host) { h.runAfter(0, func() {}) },
		"not held in package holders": func(h *Host) { h.holders.Forget(1) },
		"held": func(h *Host) {
			h.mu.Lock()
			h.mu.assertFreeWithin(time.Millisecond)
		},
		"notice left behind": func(h *Host) {
			h.mu.Lock()
			h.notifier.callLater(func() {})
			h.mu.Unlock()
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := New(Config{Name: "test"})
			defer func() {
				if _, isAssertion := recover().(string); !isAssertion {
					t.Error("no assertion has failed")
				}
			}()
			misuse(h)
		})
	}
}
