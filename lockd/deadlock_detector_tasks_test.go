package lockd_test

import (
	"testing"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// withServer runs f on one host, where process 1 always has a thread that can run.
func withServer(t *testing.T, f func(m *many)) {
	t.Helper()
	hosts(t, 1, func(m *many) {
		m.procs[0].set(func(p *processes) { p.busy[1] = true })
		f(m)
	})
}

func (m *many) requestAsTask(task uint32, path string, mode queue.Mode) *pendingCall {
	return m.requestFrom(0, 1, m.watchedKey(task, path, mode))
}

func TestTaskThatReadsAgainBehindAWriterIsRefused(t *testing.T) {
	withServer(t, func(m *many) {
		first := m.requestAsTask(1, "/d/x", queue.PR).mustEnd(nil)
		writer := m.requestAsTask(2, "/d/x", queue.EX)
		// The requests are asynchronous, as in the packages. A blocking one would pass the writer.
		var bystander, second lockd.Lock
		m.must(m.h.LockAsync(call(1), &bystander, m.watchedKey(3, "/d/x", queue.PR)))
		m.must(m.h.LockAsync(call(1), &second, m.watchedKey(1, "/d/x", queue.PR)))
		m.stands(writer)
		if m.h.Cancel(&second) {
			t.Error("the task's second request is still waiting, want it refused")
		}
		m.mode(&second, queue.None)
		if !m.h.Cancel(&bystander) {
			t.Error("the request of a task outside of the cycle has ended, want it waiting")
		}
		m.h.Release(first.l)
		writer.mustEnd(nil)
	})
}

func TestYoungerOfTwoTasksUpgradesIsRefused(t *testing.T) {
	for _, paths := range [][2]string{{"/d/", "/d/x"}, {"/d/x", "/d/"}, {"/d/x", "/d/x"}} {
		withServer(t, func(m *many) {
			a := m.requestAsTask(1, paths[0], queue.PR).mustEnd(nil).l
			b := m.requestAsTask(2, paths[1], queue.PR).mustEnd(nil).l
			older := m.convertFrom(0, 1, a, queue.EX)
			m.convertFrom(0, 1, b, queue.EX).mustEnd(lockd.ErrDeadlock)
			m.stands(older)
			m.h.Release(b)
			older.mustEnd(nil)
			if paths[0] == paths[1] && m.verdicts() != 1 {
				t.Errorf("%d deadlocks on one key are listed, want 1", m.verdicts())
			}
		})
	}
}

func TestTaskCycleThroughAConversionAndARequestIsBroken(t *testing.T) {
	withServer(t, func(m *many) {
		m.requestAsTask(1, "/d/x", queue.PR).mustEnd(nil)
		m.requestAsTask(2, "/d/y", queue.EX).mustEnd(nil)
		shared := m.requestAsTask(2, "/d/x", queue.PR).mustEnd(nil).l
		upgrade := m.convertFrom(0, 1, shared, queue.EX)
		m.requestAsTask(1, "/d/y", queue.EX).mustEnd(lockd.ErrDeadlock)
		m.stands(upgrade)
	})
}

func TestUpgradeWaitsForAnotherWorkerOfItsTask(t *testing.T) {
	withServer(t, func(m *many) {
		a := m.requestAsTask(1, "/d/x", queue.PR).mustEnd(nil).l
		b := m.requestAsTask(1, "/d/x", queue.PR).mustEnd(nil).l
		upgrade := m.convertFrom(0, 1, a, queue.EX)
		m.stands(upgrade)
		m.h.Release(b)
		upgrade.mustEnd(nil)
	})
}
