package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/state"
)

// BlockingEvents returns the Blocking events that the held lock l would get if it were granted now,
// instead of emitting them.
func (t *Table) BlockingEvents(l *Lock, v *state.View) []Event {
	start := len(t.output.Events)
	noticeCount := t.notices.count
	t.NotifyBlocking(l)
	t.NotifyOfReportedWaits(l, v)

	events := slices.Clone(t.output.Events[start:])
	t.output.Events = slices.Delete(t.output.Events, start, len(t.output.Events))
	t.notices.count = noticeCount
	return events
}
