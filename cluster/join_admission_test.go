package cluster

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// client returns an RPC client that connects to the given host and presents h's identity.
func (h *gossiper) client(to *gossiper) clusterpb.ClusterClient {
	h.all.t.Helper()
	c, err := h.roster.port.Connect(context.Background(), to.roster.book.Own)
	if err != nil {
		h.all.t.Fatal(err)
	}
	h.all.t.Cleanup(func() { c.Close() })
	return clusterpb.NewClusterClient(c)
}

func TestRequestsAreChecked(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("a", a).start() // waits, since its name is taken
	ask, ctx := w.client(a), testContext(t)
	for name, change := range map[string]func(*clusterpb.AdmitRequest){
		"no name":             func(r *clusterpb.AdmitRequest) { r.Name = "" },
		"control characters":  func(r *clusterpb.AdmitRequest) { r.Name = "w\x1b[2J" },
		"a path":              func(r *clusterpb.AdmitRequest) { r.Name = "../w" },
		"a long name":         func(r *clusterpb.AdmitRequest) { r.Name = strings.Repeat("w", 65) },
		"no address":          func(r *clusterpb.AdmitRequest) { r.Address = "" },
		"no port":             func(r *clusterpb.AdmitRequest) { r.Address = "10.0.0.1" },
		"port 0":              func(r *clusterpb.AdmitRequest) { r.Address = "10.0.0.1:0" },
		"a long address":      func(r *clusterpb.AdmitRequest) { r.Address = strings.Repeat("w", 300) + ":1" },
		"an odd address":      func(r *clusterpb.AdmitRequest) { r.Address = "x@10.0.0.1\n:1" },
		"an odd gossip":       func(r *clusterpb.AdmitRequest) { r.Gossip = "\x00:1" },
		"an odd version":      func(r *clusterpb.AdmitRequest) { r.Version = "1\n2" },
		"a version too long":  func(r *clusterpb.AdmitRequest) { r.Version = strings.Repeat("1", 65) },
		"a name not in ASCII": func(r *clusterpb.AdmitRequest) { r.Name = "w\u00ff" },
	} {
		r := w.roster.admitRequest()
		r.Name = "w"
		change(r)
		if answer, err := ask.Admit(ctx, r); err != nil || answer.GetError().GetKind() != clusterpb.ErrorKind_INVALID {
			t.Errorf("%s: Admit = %v, %v; want INVALID", name, answer, err)
		}
	}

	r := w.roster.admitRequest()
	r.Name, r.Host = "w", storage.NewID()
	if _, err := ask.Admit(ctx, r); status.Code(err) != codes.PermissionDenied {
		t.Errorf("Admit on behalf of another host = %v, want PermissionDenied", err)
	}

	for what, call := range map[string]func() error{
		"leave": func() error {
			_, err := ask.Leave(ctx, &clusterpb.LeaveRequest{Name: "a", Operator: true, Force: true})
			return err
		},
		"prepare": func() error { _, err := ask.Prepare(ctx, &clusterpb.PrepareRequest{Host: a.id()}); return err },
		"hosts":   func() error { _, err := ask.Hosts(ctx, &clusterpb.HostsRequest{}); return err },
	} {
		if err := call(); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s by a host that is no member: %v", what, err)
		}
	}
	if answer, err := a.client(w).Admit(ctx, a.roster.admitRequest()); err != nil || answer.GetError().GetKind() != clusterpb.ErrorKind_NOT_FOUNDED {
		t.Errorf("Admit on a host without a cluster = %v, %v; want NOT_FOUNDED", answer, err)
	}
	a.are("a:voter")
}

func TestOlderVersionIsNotAdmitted(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("a", a).start()
	r := w.roster.admitRequest()
	r.Name, r.Reads = "w", state.FirstLevel // like a version that supports only the first level
	answer, err := w.client(a).Admit(testContext(t), r)
	if err != nil || answer.GetError().GetKind() != clusterpb.ErrorKind_VERSION || !strings.Contains(answer.Error.Text, "version") {
		t.Fatalf("Admit = %v, %v; want a VERSION refusal", answer, err)
	}
	if w.announcer.handleAdmitResponse(answer) {
		t.Error("handleAdmitResponse treated a VERSION refusal as an admission")
	}
	<-w.Failed()
	if text := w.Err().Error(); !strings.Contains(text, "refuses this host") {
		t.Errorf("Err = %q, want it to say that the cluster refuses this host", text)
	}
}

func TestTooOldAVersionIsToldHowToUpgrade(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("a", a).start()
	r := w.roster.admitRequest()
	r.Name, r.Version = "w", "0.12.0"
	answer, err := w.client(a).Admit(testContext(t), r)
	if err != nil || answer.GetError().GetKind() != clusterpb.ErrorKind_VERSION || !strings.Contains(answer.Error.Text, "upgrade to "+OldestVersion+" first") {
		t.Fatalf("Admit = %v, %v; want a VERSION refusal that names the next release", answer, err)
	}
	a.are("a:voter")
}

// A member must not be able to impersonate another host in a Leave request.
func TestAHostLeavesForItselfOnly(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	b := g.host("b", a).start().ready()
	a.are("a:voter b:voter")
	answer, err := b.client(a).Leave(testContext(t), &clusterpb.LeaveRequest{Host: a.id()})
	if err != nil || answer.Error == nil {
		t.Errorf("Leave on behalf of another host = %v, %v; want a refusal", answer, err)
	}
	answer, err = b.client(a).Leave(testContext(t), &clusterpb.LeaveRequest{Name: strings.Repeat("\x1b", 1<<16), Operator: true})
	if err != nil || answer.GetError().GetKind() != clusterpb.ErrorKind_UNKNOWN_HOST || len(answer.Error.Text) > 8192 {
		t.Errorf("Leave with a huge name = %v, %v; want UNKNOWN_HOST with a short text", answer.GetError().GetKind(), err)
	}
	a.are("a:voter b:voter")
}

// The other hosts can learn the result of an election before the winner does. If they then refer
// the winner to the new leader, the winner must not connect to itself.
func TestNewLeaderDoesNotAskItself(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a")
	itself := &mention{of: "this host itself"}
	a.config.Logger = slog.New(slog.NewTextHandler(itself, nil))
	a.start().ready()
	b := g.host("b", a).start().ready()
	a.are("a:voter b:voter")
	fixture.Eventually(t, "b follows a", func() bool { return string(b.replica.leader().ID) == a.id() })
	a.replica.leadership.set(nil)
	if a.announcer.requestAdmission(testContext(t)) {
		t.Error("b answers for the leader")
	}
	a.replica.leadership.set(&leadership{term: a.replica.raft.CurrentTerm(), done: make(chan struct{})})
	if itself.seen.Load() {
		t.Error("it connects to itself")
	}
}

// mention is a log writer that records only whether any line contained a given text.
type mention struct {
	of   string
	seen atomic.Bool
}

func (m *mention) Write(b []byte) (int, error) {
	if strings.Contains(string(b), m.of) {
		m.seen.Store(true)
	}
	return len(b), nil
}

// A host must be able to join even if the leader has already admitted it without its knowledge.
// That happens if the leader's response is lost, or if the host stops before saving the response.
func TestJoinSurvivesLostResponse(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("a", a).start()
	fixture.Eventually(t, "it knows a", func() bool { return len(w.roster.otherHosts()) == 1 })
	r := w.roster.admitRequest()
	r.Name = "w"
	for range 2 {
		if answer, err := w.client(a).Admit(testContext(t), r); err != nil || answer.Error != nil {
			t.Fatalf("Admit = %v, %v; want success", answer, err)
		}
	}

	host := w.id()
	w.stop()
	if w.config.Join = nil; w.tryStart() == nil {
		t.Fatal("a host that was to join founds a cluster")
	}
	w.config.Join, w.config.Name = []string{a.config.Gossip}, "w"
	w.start().ready()
	if id := w.Identity(); id.Host != host || !id.Joined || id.Cluster != a.Identity().Cluster {
		t.Errorf("identity = %+v, want host %s to have joined a's cluster", id, host)
	}
	a.are("a:voter w:voter")
}

// A host must be able to start after it recorded its admission but stopped before receiving any log
// entries.
func TestAdmittedHostRestartsWithEmptyLog(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("w", a)
	w.config.memberOf = a.Identity().Cluster
	n, err := Open(w.config)
	must(t, err)
	must(t, n.Close())
	if id := n.Identity(); !id.Joined || id.Founded {
		t.Fatalf("identity = %+v, want Joined but not Founded", id)
	}
	h := state.Host{ID: n.id(), Name: "w", Address: "127.0.11.11:9"}
	must(t, a.membership.registerHost(h))
	must(t, a.membership.addNonvoter(raft.ServerID(h.ID), raft.ServerAddress(h.Address)))
	w.start().ready()
	fixture.Eventually(t, "the host notes that it has log entries", func() bool { return w.Identity().Founded })
	if id := w.Identity(); id.Host != h.ID {
		t.Errorf("identity = %+v, want host %s", id, h.ID)
	}
	a.are("a:voter w:voter")
}

// A host that considers itself a member must stop if the leader has no record of it. Such a host
// has been removed, perhaps long ago. The leader verifies its own leadership before it tells the
// host so.
func TestUnknownMemberStopsAsRemoved(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	w := g.host("w", a)
	w.config.memberOf = a.Identity().Cluster
	w.start()
	select {
	case <-w.Failed():
	case <-time.After(time.Minute):
		t.Fatal("the removed host is still running after a minute")
	}
	if err := w.Err(); !errors.Is(err, ErrRemoved) {
		t.Errorf("Err = %v, want ErrRemoved", err)
	}
	a.are("a:voter")
}

// If a crash interrupts `lockfs init`, the next start must finish creating the same cluster.
func TestInterruptedCreationResumes(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a")
	a.config.Join = []string{"127.0.11.99:7421"}
	a.start()
	must(t, a.data.UpdateIdentity(func(id *storage.Identity) { id.Cluster = storage.NewID() }))
	cluster := a.Identity().Cluster
	must(t, os.WriteFile(filepath.Join(a.config.Dir, "init"), nil, 0o600))
	a.crash()
	a.start().ready()
	if id := a.Identity(); id.Cluster != cluster || !id.Founded {
		t.Errorf("identity = %+v, want cluster %s and Founded", id, cluster)
	}
	a.stop()
	if _, err := os.Stat(filepath.Join(a.config.Dir, "init")); err == nil {
		t.Error("the request is still there")
	}
	a.start().ready()
	if id := a.Identity(); id.Cluster != cluster {
		t.Errorf("identity after a restart = %+v, want cluster %s", id, cluster)
	}
}

// A host prepares to join as a nonvoter, with its log in memory, but then creates a cluster
// instead. The host has the only copy of the new cluster's log, so it must move the log to disk.
func TestCreationAfterInterruptedAdmission(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a")
	a.config.Join = []string{"127.0.11.99:7421"}
	a.start()
	must(t, a.data.KeepLogInMemory())
	a.crash()
	a.start()
	must(t, storage.RequestInit(a.config.Dir, storage.InitOptions{AllowSecondCluster: true}))
	a.ready().openSession()
	a.crash()
	a.start().ready()
	if !a.roster.hasSession(a.id()) {
		t.Error("the acknowledged session was lost in the crash")
	}
}

func TestInterruptedResetCanBeRepeated(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	was := a.Identity()
	a.stop()
	must(t, os.MkdirAll(filepath.Join(a.config.Dir, "old-1"), 0o700))
	must(t, os.Rename(filepath.Join(a.config.Dir, logName), filepath.Join(a.config.Dir, "old-1", logName)))
	if err := a.tryStart(); err == nil {
		t.Fatal("a directory of which a part was moved aside is used")
	}
	a.config.Reset = true
	a.start().ready()
	if id := a.Identity(); id.Host == was.Host || id.Cluster == was.Cluster {
		t.Errorf("identity after the reset = %+v, want new host and cluster IDs", id)
	}
	list, err := os.ReadDir(a.config.Dir)
	must(t, err)
	old := slices.DeleteFunc(list, func(e os.DirEntry) bool { return !strings.HasPrefix(e.Name(), "old-") })
	if len(old) != 2 {
		t.Errorf("old directories = %v, want 2", old)
	}
	a.stop()
	a.start().ready() // the files that were moved aside must not get in the way
}
