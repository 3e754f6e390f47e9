package lockd

import (
	"math"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/notice"
)

// generationLog is a Listener that records the generation in each notice.
type generationLog []uint64

func (g *generationLog) Notice(n notice.Notice) { *g = append(*g, n.Generation) }

func TestOnlyACrowdSkipsOutdatedNotices(t *testing.T) {
	for count, want := range map[int]generationLog{fewNotices: {1, 2}, fewNotices + 1: {2}} {
		logs := make([]generationLog, count)
		var listeners []notice.Listener
		for i := range logs {
			listeners = append(listeners, &logs[i])
		}

		nf := &notifier{core: newTestCore().core}
		nf.mu.Lock()
		nf.notifyListeners(listeners, notice.Notice{Kind: notice.Value, Ino: 5, Generation: 1})
		nf.notifyListeners(listeners, notice.Notice{Kind: notice.Value, Ino: 5, Generation: 2})
		nf.deliver(math.MaxInt)
		nf.mu.Unlock()

		for _, got := range logs {
			if !slices.Equal(got, want) {
				t.Fatalf("with %d listeners, one got the generations %v, want %v", count, got, want)
			}
		}
	}
}
