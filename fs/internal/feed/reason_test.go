package feed

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

func TestLossIsReportedWithItsReason(t *testing.T) {
	runWithFeed(t, time.Minute, func(t *testing.T, f *Feed) {
		f.Join(1, &fakeRequest{Status{Outcome: Lost, Reason: "by\ngranted tag=1"}}).NoteChange()
		got := readChanges(t, f, new(lockd.Call), MinReadSize)
		if want := []string{`lost tag=1 reason=by\012granted\040tag=1`}; !slices.Equal(got, want) {
			t.Errorf("lines = %q, want %q", got, want)
		}
	})
}

func TestLongReasonIsCutShortToFitTheBuffer(t *testing.T) {
	runWithFeed(t, time.Minute, func(t *testing.T, f *Feed) {
		topic := f.Join(1, &fakeRequest{Status{Outcome: Lost, Reason: strings.Repeat(" ", 500)}})
		for size := MinReadSize; size < MinReadSize+len(`\040`); size++ {
			topic.NoteChange()
			got := readChanges(t, f, new(lockd.Call), size)
			if len(got) != 1 || !strings.HasSuffix(got[0], `\040`) {
				t.Errorf("lines in %d bytes = %q, want one that ends with a whole escape", size, got)
			}
		}
	})
}
