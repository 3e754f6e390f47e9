package lockd_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// mustBlame checks that every host names a process among the blockers of a resource's last request.
func (m *many) mustBlame(ino uint64, pid uint32) {
	m.Helper()
	for _, h := range m.hosts {
		lister := h.NewLister()
		requests := lister.Requests(ino)
		by, _ := lister.Blockers(&requests[len(requests)-1])
		if !slices.ContainsFunc(by, func(p notice.ProcessIdentity) bool { return p.PID == pid }) {
			m.Errorf("%s: the request is blocked by %v, want process %d", h.Name(), by, pid)
		}
	}
}

func TestLaterRequestsStayBehindARequestForTheirDirectory(t *testing.T) {
	hosts(t, 3, func(m *many) {
		dir, x, y := m.make("/d/"), m.make("/d/x"), m.make("/d/y")
		held := m.has(0, 1, x, queue.PR)
		maintenance := m.lineUp(0, 2, dir, queue.EX)
		writer := m.lineUp(1, 3, y, queue.EX)
		backup := m.lineUp(2, 4, dir, queue.PR)
		m.stands(maintenance, writer, backup)
		m.mustBlame(y, 2)

		m.hosts[0].Release(held)
		m.hosts[0].Release(maintenance.mustEnd(nil).l)
		writer.mustEnd(nil)
		backup.mustWait()
		m.hosts[1].Release(writer.l)
		backup.mustEnd(nil)
	})
}

func TestReaderPassesAWriterOnlyWhileTheirDirectoryIsHeld(t *testing.T) {
	hosts(t, 3, func(m *many) {
		dir, x := m.make("/d/"), m.make("/d/x")
		held := m.has(2, 1, m.make("/d/y"), queue.EX)
		m.has(2, 5, m.make("/d/z"), queue.PR) // so that this host keeps its intent on the directory
		backup := m.lineUp(1, 2, dir, queue.PR)
		writer := m.lineUp(0, 3, x, queue.EX)
		reader := m.lineUp(2, 4, x, queue.PR)
		m.stands(backup, writer, reader)

		m.hosts[2].Release(held)
		backup.mustEnd(nil)
		m.hosts[2].Release(reader.mustEnd(nil).l)
		m.requestFrom(2, 4, lockd.Request{Ino: x, Mode: queue.PR, Wait: time.Millisecond}).mustEnd(nil)
		writer.mustWait()
	})
}

func TestStoppedRequestNamesTheHolderOfItsDirectory(t *testing.T) {
	hosts(t, 3, func(m *many) {
		x := m.make("/d/x")
		m.has(0, 1, m.make("/d/"), queue.EX)
		m.lineUp(1, 2, x, queue.EX)
		m.lineUp(2, 3, x, queue.EX)
		m.mustBlame(x, 1)
	})
}

// Only the order keeps the backup waiting, so there is no deadlock, and nobody is refused.
func TestStoppedRequestEntersOnceItsOwnerIsAwaited(t *testing.T) {
	hosts(t, 3, func(m *many) {
		x, other := m.make("/d/x"), m.make("/other")
		m.has(0, 1, x, queue.PR)
		m.has(2, 3, other, queue.EX)
		writer := m.lineUp(1, 2, x, queue.EX)
		backup := m.lineUp(2, 3, m.make("/d/"), queue.PR)
		m.stands(writer, backup)

		reader := m.lineUp(0, 1, other, queue.EX)
		backup.mustEnd(nil)
		m.stands(writer, reader)
	})
}

// Process 1 holds a key that process 2 wants, and its next key is free. It must not stay behind a
// request for the directory, which waits for process 2.
func TestKeysWithoutATaskDoNotDeadlockThroughTheirDirectory(t *testing.T) {
	hosts(t, 3, func(m *many) {
		key := func(path string) lockd.Request {
			return lockd.Request{Ino: m.make(path), Mode: queue.EX, Flags: queue.NoDlckWt}
		}
		outer, x, y := key("/u/x"), key("/d/x"), key("/d/y")
		m.requestFrom(0, 1, outer).mustEnd(nil)
		m.requestFrom(1, 2, x).mustEnd(nil)
		m.lineUp(2, 3, x.Ino, queue.EX)
		m.lineUp(1, 4, m.make("/d/"), queue.EX)
		inner := m.requestFrom(0, 1, y)
		m.stands(inner)

		m.requestFrom(1, 2, outer)
		inner.mustEnd(nil)
	})
}

func TestCrowdPassesTheGateInBatches(t *testing.T) {
	hosts(t, 3, func(m *many) {
		x := m.make("/d/x")
		held := m.has(0, 1, x, queue.EX)
		maintenance := m.lineUp(1, 2, m.make("/d/"), queue.EX)
		var readers []*pendingCall
		for i := range uint32(600) {
			readers = append(readers, m.requestFrom(2, 100+i, lockd.Request{Ino: x, Mode: queue.PR}))
		}
		m.hosts[0].Release(held)
		m.hosts[1].Release(maintenance.mustEnd(nil).l)
		for _, reader := range readers {
			reader.mustEnd(nil)
		}
	})
}

func TestNewStreamHearsOfARequestAtAnotherHostsGate(t *testing.T) {
	hosts(t, 3, func(m *many) {
		x, y := m.make("/d/x"), m.make("/d/y")
		m.has(0, 1, y, queue.PR)
		m.has(2, 2, x, queue.EX)
		m.lineUp(2, 3, x, queue.EX)
		m.lineUp(1, 4, m.make("/d/"), queue.EX)

		stream := m.h.Subscribe(notice.Filter{Ino: y})
		defer stream.Close()
		m.h.AddPendingNotices(call(1), stream, y)
		if n, _ := stream.Next(); n.Kind != notice.Blocking || n.By.PID != 4 {
			t.Errorf("first notice = %+v, want a blocking notice about process 4", n)
		}
	})
}

func TestBackupPassesWritersThatAnOrphanLockBlocks(t *testing.T) {
	for _, writerHosts := range [][]int{{1}, {1, 2, 1}} {
		t.Run(fmt.Sprint(writerHosts), func(t *testing.T) {
			hosts(t, 3, func(m *many) {
				dir, x := m.make("/d/"), m.make("/d/x")
				m.h.Release(m.requestFrom(0, 1, lockd.Request{Ino: x, Mode: queue.PR, Flags: queue.Persistent}).mustEnd(nil).l)
				var writers []*pendingCall
				for i, host := range writerHosts {
					writers = append(writers, m.lineUp(host, uint32(10+i), x, queue.EX))
				}
				for range 2 {
					backup := m.requestFrom(0, 2, lockd.Request{Ino: dir, Mode: queue.PR, Wait: 2 * time.Second})
					m.h.Release(backup.mustEnd(nil).l)
					m.stands(writers...)
				}

				var adopted lockd.Lock
				m.must(m.h.Adopt(call(1), &adopted, lockd.Adoption{Request: lockd.Request{Ino: x, Mode: queue.PR}}))
				m.h.Release(&adopted)
				for i, host := range writerHosts {
					m.hosts[host].Release(writers[i].mustEnd(nil).l)
				}
			})
		})
	}
}
