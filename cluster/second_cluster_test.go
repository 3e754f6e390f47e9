package cluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
)

// startThreeVoters starts a cluster whose first host has no Config.Join.
func startThreeVoters(g *gossipers) (a, b, c *gossiper) {
	a = g.host("a").start().ready()
	b = g.host("b", a).start().ready()
	c = g.host("c", a).start().ready()
	a.are("a:voter b:voter c:voter")
	time.Sleep(time.Second) // until the hosts have stored each other's addresses
	return a, b, c
}

// awaitGrants returns nil if the host may grant locks within the given time.
func (h *gossiper) awaitGrants(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := h.Ready(ctx); err != nil {
		return err
	}
	return h.AwaitRightCluster(ctx)
}

// mustBeOverruled checks that the host starts only if the operator insists, and then starts again
// without that.
func (h *gossiper) mustBeOverruled() {
	t := h.all.t
	t.Helper()
	if err := h.tryStart(); err == nil || !strings.Contains(err.Error(), AllowSecondClusterFlag) {
		t.Fatalf("start = %v, want a refusal that names the flag", err)
	}
	for _, isAllowed := range []bool{true, false} {
		h.config.AllowSecondCluster = isAllowed
		must(t, h.start().awaitGrants(time.Second))
		time.Sleep(time.Minute)
		must(t, h.Err())
		h.stop()
	}
}

func TestResetOfTheFirstHostCreatesNoSecondCluster(t *testing.T) {
	for name, prepare := range map[string]func(a, b *gossiper){
		"the others run":     func(_, _ *gossiper) {},
		"the others are off": func(a, _ *gossiper) { a.all.stopAll() },
		"it was removed":     func(a, b *gossiper) { must(a.all.t, b.RemoveHost(a.all.t.Context(), "a", true)) },
		"its log is lost":    func(a, _ *gossiper) { must(a.all.t, os.RemoveAll(filepath.Join(a.config.Dir, logName))) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateGossipers(t, func(_ *testing.T, g *gossipers) {
				a, b, _ := startThreeVoters(g)
				a.stop()
				prepare(a, b)
				a.config.Reset = true
				a.mustBeOverruled()
			})
		})
	}
}

func TestLastHostCanBeReset(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		b := g.host("b", a).start().ready()
		a.are("a:voter b:voter")
		must(t, b.Leave(t.Context()))
		time.Sleep(time.Second)
		g.stopAll()
		a.config.Reset = true
		must(t, a.start().awaitGrants(time.Minute))
	})
}

func TestFirstHostWithoutItsDataGrantsNothing(t *testing.T) {
	for name, prepare := range map[string]func(a, b *gossiper){
		"only gossip calls it": func(a, b *gossiper) { must(a.all.t, b.RemoveHost(a.all.t.Context(), "a", true)) },
		"only Raft calls it":   func(a, _ *gossiper) { a.config.Gossip = a.ip() + ":1" },
	} {
		t.Run(name, func(t *testing.T) {
			simulateGossipers(t, func(t *testing.T, g *gossipers) {
				g.loop = "10.0.0"
				a, b, _ := startThreeVoters(g)
				a.stop()
				prepare(a, b)
				time.Sleep(time.Minute) // until the calls are as rare as they get
				must(t, os.RemoveAll(a.config.Dir))

				if err := a.start().awaitGrants(time.Minute); !errors.Is(err, ErrReplaced) {
					t.Fatalf("waiting for the new cluster = %v, want ErrReplaced", err)
				}
				a.stop()
				a.mustBeOverruled()
			})
		})
	}
}

func TestRestartDoesNotSkipTheWaitForCallers(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		g.loop = "10.0.0"
		a := g.host("a").start()
		a.stop()
		if err := a.start().awaitGrants(callerWait / 2); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("waiting after a restart = %v, want a timeout", err)
		}
		must(t, a.awaitGrants(callerWait))
		a.stop()
		must(t, a.start().awaitGrants(callerWait/2))
	})
}

// restore saves a snapshot on one host, and restores it in place of another one's data.
func restore(from, to *gossiper, o storage.RestoreOptions) {
	t := from.all.t
	var snapshot bytes.Buffer
	must(t, from.SaveSnapshot(&snapshot))
	to.stop()
	must(t, os.RemoveAll(to.config.Dir))
	must(t, storage.Restore(to.config.Dir, &snapshot, o))
}

func TestPlainRestoreCreatesNoSecondCluster(t *testing.T) {
	t.Run("on another host, while the cluster runs", func(t *testing.T) {
		simulateGossipers(t, func(_ *testing.T, g *gossipers) {
			a, _, _ := startThreeVoters(g)
			drill := g.host("drill")
			restore(a, drill, storage.RestoreOptions{})
			drill.mustBeOverruled()
		})
	})
	t.Run("on a member, while the others are off", func(t *testing.T) {
		simulateGossipers(t, func(_ *testing.T, g *gossipers) {
			a, _, _ := startThreeVoters(g)
			restore(a, a, storage.RestoreOptions{})
			g.stopAll()
			a.mustBeOverruled()
		})
	})
}

func TestRestoreAfterADisasterWaitsForNoLease(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, _ := startThreeVoters(g)
		b.openSession()
		restore(a, a, storage.RestoreOptions{Replaces: true})
		g.stopAll()
		must(t, a.start().awaitGrants(callerWait+time.Second))
	})
}

func TestRestoredClusterWaitsForTheOldHostsAndTheirLeases(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := startThreeVoters(g)
		b.openSession()
		const ttl = time.Hour // of that session
		restored := g.host("restored")
		restore(a, restored, storage.RestoreOptions{Replaces: true})
		restored.start()
		joiner := g.host("joiner", restored).start()

		mustWait := func(limit time.Duration, reason string) {
			t.Helper()
			if err := restored.awaitGrants(limit); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(restored.Probation(), reason) {
				t.Fatalf("waiting = %v because %q, want a timeout because of %q", err, restored.Probation(), reason)
			}
			if joiner.IsReady() {
				t.Fatal("the restored cluster has admitted a host")
			}
		}
		a.stop()
		b.stop()
		mustWait(time.Minute, c.config.Bind)
		joiner.stop() // to save the simulation an hour of its requests
		c.stop()
		restored.stop()
		restored.start()
		time.Sleep(ttl - time.Minute)
		joiner.start()
		mustWait(30*time.Second, "leases")
		must(t, restored.awaitGrants(time.Minute))
		must(t, joiner.awaitGrants(time.Minute))
	})
}

func TestInitNeedsAnAnswerFromEveryHost(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.host("a"), g.host("b"), g.host("c")
		for _, h := range g.hosts {
			h.config.Join = []string{a.config.Gossip, b.config.Gossip, c.config.Gossip}
		}
		a.start()
		b.start()
		err := storage.RequestInit(a.config.Dir, storage.InitOptions{})
		if err == nil || !strings.Contains(err.Error(), "already: "+c.config.Gossip+" does not respond;") {
			t.Fatalf("RequestInit = %v, want an error that names the silent host", err)
		}
		c.start()
		must(t, storage.RequestInit(a.config.Dir, storage.InitOptions{}))
		a.ready().are("a:voter b:voter c:voter")
	})
}
