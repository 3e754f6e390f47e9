package cluster

import (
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
		{"damaged", overwrite("lockfs.db"), false},
		{"diverged", overwrite(storage.DivergedName), false},
		{"with only a cluster ID", func(a, b *gossiper) {
			b.config.Join = nil
			b.config.ClusterID = a.Identity().Cluster
		}, true},
		{"the other voter has a new cluster", func(a, _ *gossiper) {
			a.stop()
			must(a.all.t, os.RemoveAll(a.config.Dir))
			a.start().ready()
		}, false},
		{"removed in its absence", func(a, b *gossiper) {
			b.start().ready()
			a.all.host("c", a).start().ready()
			a.are("a:voter b:voter c:voter")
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

func TestResetWithoutJoinCreatesNoSecondCluster(t *testing.T) {
	for _, test := range []struct {
		name    string
		prepare func(t *testing.T, a, b *gossiper)
		want    error
	}{
		{"intact", func(*testing.T, *gossiper, *gossiper) {}, ErrRefused},
		{"damaged", func(t *testing.T, a, _ *gossiper) {
			a.stop()
			must(t, os.RemoveAll(filepath.Join(a.config.Dir, logName)))
		}, ErrRefused},
		{"this host has left", func(t *testing.T, a, _ *gossiper) { must(t, a.Leave(t.Context())) }, nil},
		{"the other host has left", func(t *testing.T, _, b *gossiper) { must(t, b.Leave(t.Context())) }, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulateGossipers(t, func(t *testing.T, g *gossipers) {
				a := g.host("a").start().ready()
				b := g.host("b", a).start().ready()
				b.are("a:voter b:voter")
				time.Sleep(time.Second)
				test.prepare(t, a, b)
				a.stop()

				a.config.Reset = true
				if err := a.tryStart(); !errors.Is(err, test.want) {
					t.Fatalf("the start returns %v, want %v", err, test.want)
				}
				old, err := filepath.Glob(filepath.Join(a.config.Dir, "old-*"))
				must(t, err)
				if test.want != nil && len(old) > 0 {
					t.Errorf("the refused reset has moved data to %v", old)
				}
			})
		})
	}
}
