package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

func start(t *testing.T, ip string, self HostDescription, key []byte, join ...*Gossip) *Gossip {
	t.Helper()
	return startLogging(t, slog.DiscardHandler, ip, self, key, join...)
}

func startLogging(t *testing.T, log slog.Handler, ip string, self HostDescription, key []byte, join ...*Gossip) *Gossip {
	t.Helper()
	c := Config{Bind: ip + ":0", Logger: slog.New(log), Fast: true}
	if key != nil {
		c.Keys = [][]byte{key}
	}
	g, err := Listen(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	var addresses []string
	for _, j := range join {
		addresses = append(addresses, j.Addr())
	}
	if err := g.Start(self, func() []string { return addresses }); err != nil {
		t.Fatal(err)
	}
	return g
}

// waitForMembers waits until g's live members are exactly those in want, which maps host IDs to
// cluster IDs.
func waitForMembers(t *testing.T, g *Gossip, want map[string]string) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		got := map[string]string{}
		for _, m := range g.Hosts() {
			if m.State == Alive {
				got[m.ID] = m.Cluster
			}
		}
		same := len(got) == len(want)
		for id, cluster := range want {
			same = same && got[id] == cluster
		}
		if same {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s knows %v, and should know %v", g.self.Load().ID, got, want)
		}
	}
}

func TestMembersHaveTheirProperties(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x", Name: "one", Address: "127.0.11.60:1", Version: "v", Durable: true}, nil)
	b := start(t, "127.0.11.61", HostDescription{ID: "b"}, nil, a)
	waitForMembers(t, a, map[string]string{"b": ""})
	waitForMembers(t, b, map[string]string{"a": "x"})
	want := HostDescription{ID: "a", Cluster: "x", Name: "one", Address: "127.0.11.60:1", Version: "v", Durable: true, Gossip: a.Addr()}
	if m := b.Hosts()[0]; m != want {
		t.Errorf("member = %+v, want %+v", m, want)
	}
	if err := b.UpdateSelf(HostDescription{ID: "b", Cluster: "x"}); err != nil {
		t.Fatal(err)
	}
	waitForMembers(t, a, map[string]string{"b": "x"})
}

// TestClustersNeverMerge checks that two clusters do not learn about each other through a host that
// has no cluster and knows members of both.
func TestClustersNeverMerge(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, nil)
	b := start(t, "127.0.11.61", HostDescription{ID: "b", Cluster: "y"}, nil, a)
	w := start(t, "127.0.11.62", HostDescription{ID: "w"}, nil, a, b)
	waitForMembers(t, w, map[string]string{"a": "x", "b": "y"})
	waitForMembers(t, a, map[string]string{"w": ""})
	waitForMembers(t, b, map[string]string{"w": ""})
	c := start(t, "127.0.11.63", HostDescription{ID: "c", Cluster: "y"}, nil, w)
	// Wait until the news of c has spread, through w or directly.
	waitForMembers(t, b, map[string]string{"w": "", "c": "y"})
	waitForMembers(t, c, map[string]string{"w": "", "b": "y"})
	waitForMembers(t, a, map[string]string{"w": ""})
	for _, m := range a.serf.Members() {
		if m.Name != "a" && m.Name != "w" {
			t.Error("a gossips with", m.Name)
		}
	}
}

func TestNamedClusterIsJoinedAndNotACaller(t *testing.T) {
	named := start(t, "127.0.11.60", HostDescription{ID: "named", Cluster: "x"}, nil)
	w, err := Listen(Config{Bind: "127.0.11.61:0", Join: []string{named.Addr()}, Logger: slog.New(slog.DiscardHandler), Fast: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	candidates := func() (ids []string) {
		for _, m := range w.JoinCandidates() {
			ids = append(ids, m.ID)
		}
		return ids
	}
	w.joinSlot <- struct{}{} // block joins, so that the caller makes contact first
	if err := w.Start(HostDescription{ID: "w"}, func() []string { return nil }); err != nil {
		t.Fatal(err)
	}
	start(t, "127.0.11.62", HostDescription{ID: "caller", Cluster: "y"}, nil, w)
	waitForMembers(t, w, map[string]string{"caller": "y"})
	if got := candidates(); got != nil {
		t.Errorf("candidates before the named host responded = %v, want none", got)
	}
	<-w.joinSlot
	waitForMembers(t, w, map[string]string{"caller": "y", "named": "x"})
	<-w.ClusterCheckDone()
	if got := candidates(); !slices.Equal(got, []string{"named"}) {
		t.Errorf("candidates after the named host responded = %v, want [named]", got)
	}
}

func TestCallerIsNotJoinedWhileNamedHostIsDown(t *testing.T) {
	w, err := Listen(Config{Bind: "127.0.11.61:0", Join: []string{"127.0.11.60:1"}, Logger: slog.New(slog.DiscardHandler), Fast: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	if err := w.Start(HostDescription{ID: "w"}, func() []string { return nil }); err != nil {
		t.Fatal(err)
	}
	start(t, "127.0.11.62", HostDescription{ID: "caller", Cluster: "y"}, nil, w)
	waitForMembers(t, w, map[string]string{"caller": "y"})
	if err := w.Rejoin(t.Context()); err == nil || err.Error() != "127.0.11.60:1 does not respond" {
		t.Fatalf("Rejoin = %v, want an error that names the host", err)
	}
	if got := w.JoinCandidates(); len(got) != 0 {
		t.Errorf("JoinCandidates = %v, want none while the named host is down", got)
	}
}

func TestOnlyHostsWithTheSameKeyMeet(t *testing.T) {
	key := bytes.Repeat([]byte{1}, 32)
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, key)
	start(t, "127.0.11.61", HostDescription{ID: "b", Cluster: "x"}, bytes.Repeat([]byte{2}, 32), a)
	start(t, "127.0.11.62", HostDescription{ID: "c", Cluster: "x"}, nil, a)
	d := start(t, "127.0.11.63", HostDescription{ID: "d", Cluster: "x"}, key, a)
	waitForMembers(t, d, map[string]string{"a": "x"})
	waitForMembers(t, a, map[string]string{"d": "x"})
}

// logLines is an io.Writer that sends each log line to a channel.
type logLines chan string

func (c logLines) Write(b []byte) (int, error) {
	select {
	case c <- string(b):
	default:
	}
	return len(b), nil
}

// TestKeyMismatchIsLogged checks that a host logs a warning if another host has a different key, or
// if only one of them has a key.
func TestKeyMismatchIsLogged(t *testing.T) {
	for name, keys := range map[string][2][]byte{
		"another":   {bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)},
		"none":      {bytes.Repeat([]byte{1}, 32), nil},
		"none here": {nil, bytes.Repeat([]byte{2}, 32)},
	} {
		t.Run(name, func(t *testing.T) {
			log := make(logLines, 100)
			a := startLogging(t, slog.NewTextHandler(log, nil), "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, keys[0])
			start(t, "127.0.11.61", HostDescription{ID: "b", Cluster: "x"}, keys[1], a)
			for limit := time.After(30 * time.Second); ; {
				select {
				case line := <-log:
					if strings.Contains(line, "--gossip-key-file") {
						return
					}
				case <-limit:
					t.Fatal("the mismatch is not logged")
				}
			}
		})
	}
}

func TestLeftAndFailedHosts(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, nil)
	b := start(t, "127.0.11.61", HostDescription{ID: "b", Cluster: "x"}, nil, a)
	c := start(t, "127.0.11.62", HostDescription{ID: "c", Cluster: "x"}, nil, a)
	waitForMembers(t, a, map[string]string{"b": "x", "c": "x"})
	b.Leave()
	_ = c.serf.Shutdown()
	waitForMembers(t, a, map[string]string{})
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		m := a.Hosts()
		if len(m) == 2 && m[0].State == Left && m[1].State == Failed {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("members = %v, want one that left and one that failed", m)
		}
	}
	// The failed host comes back at another address.
	start(t, "127.0.11.63", HostDescription{ID: "c", Cluster: "x"}, nil, a)
	waitForMembers(t, a, map[string]string{"c": "x"})
}

func TestListenOnAUsedPort(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a"}, nil)
	if _, err := Listen(Config{Bind: a.Addr()}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("Listen on a port in use = %v, want EADDRINUSE", err)
	}
	if _, err := Listen(Config{Bind: "0.0.0.0:0"}); err == nil {
		t.Error("0.0.0.0 is accepted, which other hosts cannot reach")
	}
}

// TestLeave closes a host right after Leave. The other hosts must see it as having left, not as
// failed. The test uses the same gossip timing as production.
func TestLeave(t *testing.T) {
	var all []*Gossip
	for _, id := range []string{"a", "b", "c"} {
		g, err := Listen(Config{Bind: "127.0.11.64:0", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		join := []string{g.Addr()}
		if len(all) > 0 {
			t.Cleanup(func() { g.Close() })
			join = []string{all[0].Addr()}
		}
		if err := g.Start(HostDescription{ID: id}, func() []string { return join }); err != nil {
			t.Fatal(err)
		}
		all = append(all, g)
	}
	waitForMembers(t, all[0], map[string]string{"b": "", "c": ""})
	waitForMembers(t, all[1], map[string]string{"a": "", "c": ""})
	waitForMembers(t, all[2], map[string]string{"a": "", "b": ""})
	all[0].Leave()
	all[0].Close()
	for i, others := range []map[string]string{{"c": ""}, {"b": ""}} {
		waitForMembers(t, all[i+1], others)
		waitForLeft(t, all[i+1], "a") // this host may have to learn it from the other one
	}
}

// waitForLeft waits until a host knows that another one has left.
func waitForLeft(t *testing.T, g *Gossip, id string) {
	t.Helper()
	hasLeft := func() bool {
		return slices.ContainsFunc(g.Hosts(), func(m HostDescription) bool { return m.ID == id && m.State == Left })
	}
	for end := time.Now().Add(30 * time.Second); !hasLeft(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Errorf("%s has not left: %+v", id, g.Hosts())
			return
		}
	}
}

// TestLeaveRightAfterJoin checks that a host that leaves immediately after joining is seen as
// having left, not as failed.
func TestLeaveRightAfterJoin(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, nil)
	for i := range 20 {
		id := fmt.Sprint("b", i)
		b := start(t, "127.0.11.61", HostDescription{ID: id, Cluster: "x"}, nil, a)
		waitForMembers(t, a, map[string]string{id: "x"})
		b.Leave()
		waitForMembers(t, a, nil)
		waitForLeft(t, a, id)
		_ = b.serf.Shutdown()
	}
}

// A host that has just started sends an empty member list. The receiver must not conclude that the
// sender belongs to another cluster.
func TestMergeWithANewHost(t *testing.T) {
	g := new(Gossip)
	g.self.Store(&HostDescription{ID: "a", Cluster: "x"})
	if err := g.NotifyMerge(nil); err != nil {
		t.Error(err)
	}
}

func TestJoinErrorNamesOtherClusterThatKnowsWaitingHost(t *testing.T) {
	a := start(t, "127.0.11.60", HostDescription{ID: "a", Cluster: "x"}, nil)
	start(t, "127.0.11.62", HostDescription{ID: "w"}, nil, a)
	waitForMembers(t, a, map[string]string{"w": ""})
	b := start(t, "127.0.11.61", HostDescription{ID: "b", Cluster: "y"}, nil, a)
	for end := time.Now().Add(30 * time.Second); !strings.Contains(b.JoinError(), a.Addr()+" belongs to another cluster"); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("JoinError = %q, want it to say that %s belongs to another cluster", b.JoinError(), a.Addr())
		}
	}
}
