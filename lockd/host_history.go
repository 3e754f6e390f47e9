// This file records the host's lock events, and queries the history of all hosts.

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

// recordEvent adds a grant, conversion, release or loss of l to the history. mode and token are the
// lock's values at the time of the event.
func (h *Host) recordEvent(kind notice.Kind, l *Lock, mode queue.Mode, token uint64, reason string) {
	if h.cfg.History != nil {
		h.recorder.Note(recording.Event{
			Kind: kind, Ino: l.entry.Ino, Mode: mode, Token: token, Reason: reason,
			PID: cmp.Or(l.tgid, l.entry.PID), PseudoPID: l.pseudoPID(), UID: l.entry.UID, Hold: l.holdEvent(kind),
		})
	}
}

// ReadHistory returns the events in this host's history that match q.
func (h *Host) ReadHistory(q history.Query) (history.Result, error) { return h.recorder.Read(q) }

// HostHistory is one host's response to a history query.
type HostHistory struct {
	Host string
	history.Result
	Err error // set if the host's history could not be read
}

// historyTimeout is how long History waits for the other hosts to respond.
const historyTimeout = 5 * time.Second

// History queries the lock history of every host concurrently. The results are sorted by host name.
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
