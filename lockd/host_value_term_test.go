package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const termTTL = time.Minute

// lead locks a file for a term, and commits a value under that lock.
func (r *rig) lead(ino uint64, value string) *lockd.Lock {
	r.Helper()
	l := new(lockd.Lock)
	r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, TTL: termTTL, ValueKind: lockd.TermValue}))
	if value != "" {
		r.commitUnder(l, value)
	}
	return l
}

func (r *rig) commitUnder(l *lockd.Lock, value string) {
	r.Helper()
	base := r.h.View().Node(l.Ino()).Generation
	op := &statepb.Commit{Ino: l.Ino(), BaseGeneration: base, Change: &statepb.Commit_Whole{Whole: []byte(value)}}
	r.must(r.h.CommitWrites(call(1), l, op, lockd.OwnWrites))
}

func (r *rig) expectValue(h *lockd.Host, ino uint64, want string) {
	r.Helper()
	if got := string(h.View().Node(ino).Value); got != want {
		r.Errorf("the value is %q, want %q", got, want)
	}
}

// The log is slow, and the successor is on the leader's host, where its grant needs no entry. So
// only the host can keep it from starting before the value has been erased.
func TestSuccessorNeverSeesATermValue(t *testing.T) {
	for name, end := range map[string]func(r *rig, l *lockd.Lock){
		"release":    func(r *rig, l *lockd.Lock) { r.h.Release(l) },
		"TTL":        func(*rig, *lockd.Lock) {},
		"revocation": func(r *rig, l *lockd.Lock) { r.must(r.h.Revoke(nil, &r.h.Locks(l.Ino())[0], "test")) },
		"conversion": func(r *rig, l *lockd.Lock) { r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.NL})) },
		"reload and release": func(r *rig, l *lockd.Lock) {
			locks := []*lockd.Lock{l}
			r.takeOver(locks, func() {})
			r.h.Release(locks[0])
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(r *rig) {
				ino := r.make("/leader")
				l := r.lead(ino, "address")
				r.m.SetDelay(100 * time.Millisecond)
				end(r, l)
				r.must(r.h.Lock(call(2), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.PR}))
				r.expectValue(r.h, ino, "")
			})
		})
	}
}

func TestShutdownErasesATermValue(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/leader")
		r.lead(ino, "address")
		r.must(r.h.Close())
		r.must(hosts[1].Lock(call(2), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.PR}))
		r.expectValue(hosts[1], ino, "")
	})
}

func TestTermKeepsAValueThatItDidNotWrite(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/leader")
		writer := r.lock(ino, queue.EX, 1)
		r.commitUnder(writer, "setting")
		r.h.Release(writer)

		r.h.Release(r.lead(ino, ""))
		synctest.Wait()
		r.expectValue(r.h, ino, "setting")
	})
}
