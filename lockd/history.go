// The history of a host: what its processes did with locks, for people who ask later.

package lockd

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/internal/recording"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// recordEvent notes that a lock was granted, converted, released or lost. The mode and token are
// those that it had then.
func (h *Host) recordEvent(kind notice.Kind, l *Lock, mode queue.Mode, token uint64, reason string) {
	if h.cfg.History != nil {
		h.recorder.Note(recording.Event{
			Kind: kind, Ino: l.entry.Ino, Mode: mode, Token: token, Reason: reason,
			PID: cmp.Or(l.tgid, l.entry.PID), PseudoPID: l.pseudoPID(), UID: l.entry.UID, Hold: l.holdEvent(kind),
		})
	}
}

// ReadHistory returns what happened to the locks of this host.
func (h *Host) ReadHistory(q history.Query) (history.Result, error) { return h.recorder.Read(q) }

// HostHistory is the answer of one host to a question for its history.
type HostHistory struct {
	Host string
	history.Result
	Err error // the host did not answer
}

// historyTimeout limits how long a host may take to answer.
const historyTimeout = 5 * time.Second

// History asks all hosts of the cluster what happened to their locks. The answers are sorted by
// host.
func (h *Host) History(q history.Query) []HostHistory {
	ctx, cancel := context.WithTimeout(context.Background(), historyTimeout)
	defer cancel()
	var answers []HostHistory
	for x := range h.View().Hosts() {
		answers = append(answers, HostHistory{Host: x.Name})
	}
	if len(answers) == 0 {
		answers = []HostHistory{{Host: h.cfg.Name}}
	}
	slices.SortFunc(answers, func(a, b HostHistory) int { return cmp.Compare(a.Host, b.Host) })
	var asking sync.WaitGroup
	for i := range answers {
		a := &answers[i]
		asking.Go(func() {
			if a.Host == h.cfg.Name {
				a.Result, a.Err = h.ReadHistory(q)
			} else {
				a.Result, a.Err = h.cfg.Log.History(ctx, a.Host, q)
			}
		})
	}
	asking.Wait()
	return answers
}
