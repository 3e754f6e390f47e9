package lease

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func TestOldestSessionSetsRenewalSchedule(t *testing.T) {
	const ttl, now = 10 * time.Second, int64(time.Minute)
	st := state.New()
	apply := func(c *statepb.Command) {
		if _, err := st.Apply(st.View().Index()+1, state.EncodeEntry([]*statepb.Command{c})); err != nil {
			t.Fatal(err)
		}
	}
	for i, ttl := range []time.Duration{time.Second, ttl, ttl, ttl} { // sessions 1 to 4
		apply(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Nonce: uint64(i), Ttl: int64(ttl)}}})
	}
	apply(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}})
	for _, c := range []struct {
		batch []uint64
		joins bool
	}{{[]uint64{2}, true}, {[]uint64{2, 4}, false}, {[]uint64{1, 3}, false}} {
		apply(&statepb.Command{Op: &statepb.Command_Renew{Renew: &statepb.Renew{Batch: 1, Sessions: c.batch}}})
		l := Lease{session: 4, ttl: int64(ttl), renewalDue: now + 1}
		if got := l.AlignWithBatch(now, st.View().Index(), st.View()); got != c.joins || got != (l.nextRenewalDue == now+int64(ttl/renewalsPerTTL)) {
			t.Errorf("after a batch of %v: session 4 renews immediately = %v, with the unexpected schedule %+v", c.batch, got, l)
		}
	}
}
