package cluster

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
)

func TestResetKeepsAVoteThatTheClusterNeeds(t *testing.T) {
	overwrite := func(name string) func(a, b *gossiper) {
		return func(_, b *gossiper) {
			must(b.all.t, os.WriteFile(filepath.Join(b.config.Dir, name), []byte("x"), 0o600))
		}
	}
	// addHost adds a third host while b runs, and waits until b knows the hosts' roles.
	addHost := func(a, b *gossiper, vote VotePreference, roles string) {
		b.start().ready()
		c := a.all.host("c", a)
		c.config.Vote = vote
		c.start().ready()
		b.are(roles)
		time.Sleep(time.Second)
	}
	authority := newTestCA(t)
	const threeVoters = "a:voter b:voter c:voter"
	for _, test := range []struct {
		name      string
		prepare   func(a, b *gossiper) // b is stopped
		isRefused bool
	}{
		{"the other voter runs", func(_, _ *gossiper) {}, true},
		{"the other voter is down", func(a, _ *gossiper) { a.stop() }, true},
		{"the other voter has restarted", func(a, _ *gossiper) { a.stop(); a.start() }, true},
		{"all hosts are listed and down", func(a, b *gossiper) {
			a.stop()
			b.config.Join = append(b.config.Join, b.config.Gossip)
		}, true},
		{"two other voters run", func(a, b *gossiper) {
			addHost(a, b, VoteIfNeeded, threeVoters)
			b.stop()
		}, true},
		{"two other voters are down", func(a, b *gossiper) {
			addHost(a, b, VoteIfNeeded, threeVoters)
			a.all.stopAll()
		}, false},
		{"two other voters are down, and only a snapshot lists them", func(a, b *gossiper) {
			addHost(a, b, VoteIfNeeded, threeVoters)
			must(a.all.t, b.Snapshot())
			a.all.stopAll()
		}, false},
		{"two other voters reject the credentials", func(a, b *gossiper) {
			addHost(a, b, VoteIfNeeded, threeVoters)
			b.stop()
			own := authority.issue(t, b.config.Bind)
			b.config.TLS = func() *tls.Config { return own }
		}, true},
		{"the other voter and a spare are down", func(a, b *gossiper) {
			addHost(a, b, VoteNever, "a:voter b:voter c:nonvoter")
			a.all.stopAll()
		}, true},
		{"damaged", overwrite("lockfs.db"), false},
		{"diverged", overwrite(storage.DivergedName), false},
		{"for a cluster of its own", func(_, b *gossiper) { b.config.Join = nil }, true},
		{"for a cluster of its own, on purpose", func(_, b *gossiper) {
			b.config.Join = nil
			b.config.AllowSecondCluster = true
		}, false},
		{"the other voter has a new cluster", func(a, _ *gossiper) {
			a.stop()
			a.config.Reset = true
			a.config.AllowSecondCluster = true
			a.start().ready()
		}, false},
		{"removed in its absence", func(a, b *gossiper) {
			addHost(a, b, VoteIfNeeded, threeVoters)
			b.stop()
			must(a.all.t, a.RemoveHost(a.all.t.Context(), "b", true))
		}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulateGossipers(t, func(t *testing.T, g *gossipers) {
				a := g.host("a").start().ready()
				b := g.host("b", a).start().ready()
				b.are("a:voter b:voter")
				time.Sleep(time.Second)
				id := b.id()
				b.stop()
				test.prepare(a, b)

				b.config.Reset = true
				err := b.tryStart()
				if errors.Is(err, ErrRefused) {
					b.config.Reset = false
					err = b.tryStart()
				}
				must(t, err)
				if isRefused := b.id() == id; isRefused != test.isRefused {
					t.Errorf("the host has kept its identity: %v, want %v", isRefused, test.isRefused)
				}
			})
		})
	}
}
