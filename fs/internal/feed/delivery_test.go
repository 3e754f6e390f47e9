package feed

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

func TestAwaitDeliveryWaitsForTheReadAfterAnAnswer(t *testing.T) {
	runWithFeed(t, time.Hour, func(t *testing.T, f *Feed) {
		delivered := make(chan struct{})
		check := func(when string, want bool) {
			t.Helper()
			synctest.Wait()
			got := false
			select {
			case <-delivered:
				got = true
			default:
			}
			if got != want {
				t.Errorf("%s, AwaitDelivery has returned = %v, want %v", when, got, want)
			}
		}

		f.AnswerAfter(func() {
			go func() {
				f.AwaitDelivery(t.Context())
				close(delivered)
			}()
			check("during the release", false)
		}, Answer{Head: "released tag=1 errno=0"})
		check("before any read", false)
		readChanges(t, f, &lockd.Call{}, MinReadSize)
		check("after the read with the answer", false)
		readChanges(t, f, &lockd.Call{}, MinReadSize)
		check("after the next read", true)
	})
}
