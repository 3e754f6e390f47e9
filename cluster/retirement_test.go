package cluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
)

func (h *gossiper) saveBackup() []byte {
	var snapshot bytes.Buffer
	must(h.all.t, h.SaveSnapshot(&snapshot))
	return snapshot.Bytes()
}

// replaceData stops the host, and restores a backup in place of its data, with --replaces.
func (h *gossiper) replaceData(backup []byte) *gossiper {
	h.stop()
	must(h.all.t, os.RemoveAll(h.config.Dir))
	must(h.all.t, storage.Restore(h.config.Dir, bytes.NewReader(backup), storage.RestoreOptions{Replaces: true}))
	return h
}

func (h *gossiper) mustGrantNothingFor(limit time.Duration) {
	h.all.t.Helper()
	if err := h.awaitGrants(limit); !errors.Is(err, context.DeadlineExceeded) {
		h.all.t.Fatalf("waiting %v for %s to grant locks = %v, want a timeout", limit, h.config.Name, err)
	}
}

func (h *gossiper) mustRetireWithin(limit time.Duration) {
	t := h.all.t
	t.Helper()
	select {
	case <-h.Failed():
	case <-time.After(limit):
	}
	if err := h.Err(); !errors.Is(err, ErrReplaced) || !strings.Contains(err.Error(), "replaced by the restored cluster") {
		t.Fatalf("the error of %s = %v, want a retirement", h.config.Name, err)
	}
	h.stop()
	if err := h.tryStart(); !errors.Is(err, ErrReplaced) {
		t.Fatalf("the next start of %s = %v, want ErrReplaced", h.config.Name, err)
	}
}

func TestRestoredHostWaitsForAnOldHostThatRestarts(t *testing.T) {
	const downtime = callerWait - 2*time.Second
	for name, startRestored := range map[string]func(old, restored *gossiper){
		"during the wait": func(old, restored *gossiper) {
			restored.start().mustGrantNothingFor(time.Minute)
			old.stop()
		},
		"as the restored host starts": func(old, restored *gossiper) {
			old.stop()
			restored.start()
		},
		"together with the restored host": func(old, restored *gossiper) {
			restored.start().mustGrantNothingFor(time.Minute)
			old.stop()
			restored.mustGrantNothingFor(downtime)
			restored.stop()
			restored.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateGossipers(t, func(t *testing.T, g *gossipers) {
				old := g.host("old").start().ready()
				old.are("old:voter")
				restored := g.host("restored").replaceData(old.saveBackup())
				startRestored(old, restored)
				restored.mustGrantNothingFor(downtime)
				old.start()
				restored.mustGrantNothingFor(time.Minute)
				must(t, old.Err()) // a restore by mistake must not stop it

				old.stop()
				must(t, restored.awaitGrants(callerWait+time.Second))
			})
		})
	}
}

func TestOldHostsThatReturnLaterRetire(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := startThreeVoters(g)
		restored := g.host("restored").replaceData(a.saveBackup())
		g.stopAll()
		must(t, restored.start().awaitGrants(time.Minute))
		time.Sleep(time.Minute)
		a.start().mustRetireWithin(2 * replacedHostsPause)

		restored.stop()
		b.start()
		c.start().ready()
		restored.start()
		b.mustRetireWithin(2 * replacedHostsPause)
		c.mustRetireWithin(2 * replacedHostsPause)
		must(t, restored.Err())
	})
}

func TestRestoredHostLeavesOtherClustersAlone(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		old := g.host("old").start().ready()
		old.are("old:voter")
		restored := g.host("restored").replaceData(old.saveBackup())
		old.stop()
		must(t, restored.start().awaitGrants(time.Minute))

		t.Log("an unrelated cluster takes the old address")
		must(t, os.RemoveAll(old.config.Dir))
		old.start().ready()
		time.Sleep(time.Minute)
		must(t, errors.Join(old.Err(), restored.Err()))

		t.Log("the polling ends once the address has joined")
		old.stop()
		must(t, os.RemoveAll(old.config.Dir))
		old.config.Join = []string{restored.config.Gossip}
		old.start().ready()
		time.Sleep(2 * replacedHostsPause)
		if replaced := restored.Identity().ReplacedCluster; replaced != nil {
			t.Errorf("the restored host still polls %v", replaced.Addresses)
		}
	})
}

func TestDrillRetiresNobody(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		old := g.host("old").start().ready()
		old.are("old:voter")
		drill := g.host("drill")
		restore(old, drill, storage.RestoreOptions{})
		old.stop()
		must(t, drill.start().awaitGrants(time.Second))
		old.start().ready()
		time.Sleep(time.Minute)
		must(t, errors.Join(old.Err(), drill.Err()))
	})
}

func TestSecondRestoreRetiresTheHostsOfTheFirst(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		a.are("a:voter")
		backup := a.saveBackup()
		must(t, a.replaceData(backup).start().awaitGrants(time.Minute))
		b := g.host("b", a).start().ready()
		c := g.host("c", a).start().ready()
		a.are("a:voter b:voter c:voter")

		a.replaceData(backup)
		time.Sleep(time.Minute) // until their calls are as rare as they get
		leader, follower := b, c
		if g.leader() == c {
			leader, follower = c, b
		}
		a.start()
		leader.mustRetireWithin(callerWait)
		follower.mustRetireWithin(callerWait)
		a.mustGrantNothingFor(callerWait - time.Second) // their holders may still be running
		must(t, a.awaitGrants(time.Minute))
	})
}

func TestRestoredHostRetiresForALaterRestoreAtAnOldAddress(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		a.are("a:voter")
		backup := a.saveBackup()
		a.stop()
		spare := g.host("spare").replaceData(backup)
		must(t, spare.start().awaitGrants(time.Minute))

		a.replaceData(backup).start()
		spare.mustRetireWithin(2 * replacedHostsPause)
		must(t, a.awaitGrants(time.Minute))
	})
}
