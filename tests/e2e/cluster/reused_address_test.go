package cluster

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestHostComesBackAtTheLeadersAddress stops a host so that it misses an election. The new leader
// then dies, and the stopped host restarts at the dead leader's address. The third host's vote in
// the current term went to the dead leader, and must not count for the host that now has its
// address. There must therefore be a new election in a later term, with a single leader, and no
// acknowledged value may be lost.
//
// The host returns with a different gossip key, as can happen during key rotation, so the other
// hosts cannot find it by gossip.
func TestHostComesBackAtTheLeadersAddress(t *testing.T) {
	t.Parallel()
	keys := t.TempDir()
	key := func(name string) []string { return []string{"--gossip-key-file", filepath.Join(keys, name)} }
	for _, name := range []string{"old", "new"} {
		if err := os.WriteFile(filepath.Join(keys, name), []byte(base64.StdEncoding.EncodeToString(bytes.Repeat([]byte(name[:1]), 32))), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	c := harness.StartCluster(t, harness.ClusterOptions{Args: func(int, string) []string { return key("old") }})
	first := c.Leader()
	voter, away, next := c.Hosts[first], c.Hosts[c.OtherHosts(first)[0]], c.Hosts[c.OtherHosts(first)[1]]
	before := voter.Status()["term"]
	away.Terminate()
	away.WaitExit(limit)
	// Retry, because if the restart is slow, the new leader steps down and either host may win the
	// next election.
	harness.WaitUntil(t, limit, "the host that did not stop leads", func() (string, bool) {
		voter.Terminate() // transfers leadership to the only other host, and votes for it
		voter.WaitExit(limit)
		voter.Start()
		leader := c.Leader()
		return fmt.Sprint("host ", leader, " leads"), c.Hosts[leader] == next
	})

	term := next.Status()["term"]
	next.MustRunScript(t, `echo precious > $M/f`)
	if r := voter.RunScript(t, `cat $M/f`, 0); r.Out != "precious\n" {
		t.Fatalf("reading the value on the other voter: %+v, want precious", r)
	}
	t.Logf("the host stopped in term %s; the leader of term %s dies", before, term)
	next.Kill()

	away.TakeAddress(t, next)
	away.Start(key("new")...)
	harness.WaitUntil(t, limit, "one leader, in a later term, and one state", func() (string, bool) {
		a, v := away.Status(), voter.Status()
		state := fmt.Sprintf("returned host: %v %v\nvoter: %v %v\n", a, away.Digest(), v, voter.Digest())
		for _, s := range []map[string]string{a, v} {
			if s["role"] == "leader" && s["term"] == term {
				t.Fatalf("term %s has a second leader:\n%s", term, state)
			}
		}
		same := a["term"] == v["term"] && a["leader"] != "" && a["leader"] == v["leader"]
		return state, same && away.Digest()["digest"] == voter.Digest()["digest"]
	})

	for _, d := range []*harness.Daemon{away, voter} {
		if r := d.RunScript(t, `cat $M/f`, 0); r.Out != "precious\n" {
			t.Errorf("an acknowledged value is lost: %+v", r)
		}
	}
}
