package lockd

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestWatchViewsMissesNoEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newTestCore()
		ps := &persistentLocks{core: c.core}
		applyEntry := func() {
			c.apply(t, newBarrier())
			ps.noteEntry()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		first := c.View().Index()
		var seen []uint64
		for v := range ps.watchViews(ctx) {
			seen = append(seen, v.Index()-first)
			switch len(seen) {
			case 1: // while the caller is still looking at the previous view
				applyEntry()
			case 2:
				time.AfterFunc(time.Second, applyEntry)
			}
		}
		if want := []uint64{0, 1, 2}; !slices.Equal(seen, want) {
			t.Errorf("entries in the views = %v, want %v", seen, want)
		}
	})
}

func TestWatchViewsEndsWithTheHost(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ps := &persistentLocks{core: newTestCore().core}
		time.AfterFunc(time.Second, func() { close(ps.stopped) })
		if views := slices.Collect(ps.watchViews(t.Context())); len(views) != 1 {
			t.Errorf("got %d views, want only the current one", len(views))
		}
	})
}
