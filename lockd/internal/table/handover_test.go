package table

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TestCancelledRaiseInViewIsNotReused starts a table from a view in which a request to raise a host
// lock is still queued, while the command that cancels it is in flight. A new request for the same
// mode must not rely on that raise, or it would wait forever.
func TestCancelledRaiseInViewIsNotReused(t *testing.T) {
	for name, begin := range map[string]func(w *world, h *host){
		"take-over": func(w *world, h *host) {
			old := h.table
			h.table = New(old.cfg)
			h.table.ImportSession(h.session, w.view, old.ExportHostLocks(), h.queued)
			h.table.Request(&Lock{Ino: w.ino("x")}, queue.EX, 0, OwnLocks{})
			h.table.FinishReload(w.view)
		},
		"snapshot": func(w *world, h *host) {
			w.runLine("pin h1 x") // the next request waits without a raise
			h.table.Request(&Lock{Ino: w.ino("x")}, queue.EX, 0, OwnLocks{})
			h.table.RestoreView(w.view)
			w.runLine("unpin h1 x")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			for _, line := range []string{"host h1", "host h2", "touch x", "lock h2 H x ex", "run", "lock h1 P x ex", "run", "cancel P"} {
				w.runLine(line)
			}
			h := w.host("h1")
			begin(w, h)
			for _, line := range []string{"run", "release H", "run"} {
				w.runLine(line)
			}
			if h.table.WaitingCount() > 0 {
				w.fatalf("the request still waits")
			}
		})
	}
}

// TestCancelAfterAReleaseDuringAReload cancels a replayed request during a reload, right after a
// release has made it grantable. Cancel must report that the request was granted, and the table
// must stay consistent.
func TestCancelAfterAReleaseDuringAReload(t *testing.T) {
	w := newWorld(t)
	for _, line := range []string{"host h1", "touch x", "lock h1 H x ex", "run"} {
		w.runLine(line)
	}
	h, held, waiting := w.host("h1"), &Lock{Ino: w.ino("x")}, &Lock{Ino: w.ino("x")}
	next := New(h.table.cfg)
	next.ImportSession(h.session, w.view, h.table.ExportHostLocks(), nil)
	next.RestoreLock(held, w.locks["H"].Export())
	next.Request(waiting, queue.EX, 0, OwnLocks{})
	next.Release(held)
	if !next.Cancel(waiting) {
		t.Error("Cancel = false, want true because the release granted the request")
	}
	next.FinishReload(w.view)
	if err := next.Check(); err != nil {
		t.Error(err)
	}
}

func TestReloadKeepsRequestsBeyondALoweredLimit(t *testing.T) {
	w := newWorld(t)
	for _, line := range []string{"host h1", "touch x", "lock h1 H x ex", "run"} {
		w.runLine(line)
	}
	h := w.host("h1")
	lowered := h.table.cfg
	lowered.MaxLocks, lowered.MaxWaiters = 2, 1
	next := New(lowered)
	next.ImportSession(h.session, w.view, h.table.ExportHostLocks(), nil)
	next.RestoreLock(&Lock{Ino: w.ino("x")}, w.locks["H"].Export())
	for range 3 {
		next.Request(&Lock{Ino: w.ino("x")}, queue.EX, 0, OwnLocks{})
	}
	next.FinishReload(w.view)
	next.Request(&Lock{Ino: w.ino("x")}, queue.EX, 0, OwnLocks{})
	if n := next.WaitingCount(); n != 3 {
		t.Errorf("%d requests are waiting, want the 3 from before the reload", n)
	}
}
