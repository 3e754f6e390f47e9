package cluster

import (
	"bytes"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestBacklogOverBreakingLink checks that a lagging follower catches up even if its connections are
// reset every time it makes a little progress.
func TestBacklogOverBreakingLink(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: withoutTimeouts})
	w := newWriter(c)
	w.files(1)
	c.agree()
	leader, behind := c.leader(), c.followers()[0]
	ino := leader.view().Lookup(state.Root, w.made[0]).Ino

	c.net.Freeze(behind.ip())
	for range 60 {
		w.seq++
		w.proposes(setValue(w.s, w.seq, ino, bytes.Repeat([]byte{byte(w.seq)}, 200<<10)))
	}
	want := leader.replica.stateIndex()

	c.net.Reset(behind.ip())
	c.net.Thaw(behind.ip())
	for has := behind.replica.stateIndex(); has < want; has = behind.replica.stateIndex() {
		fixture.Eventually(t, "more of it", func() bool { return behind.replica.stateIndex() > has })
		c.net.Reset(behind.ip())
	}
	c.agree()
}
