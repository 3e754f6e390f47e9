// This file finds the members of a directory, and answers other hosts' questions about them; see
// package members.

package lockd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/members"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A MemberProcess is the process that makes a file a member: the one that has registered it (see
// lockd/state/member.go), or else the holder of the PW or EX lock during which its value was
// committed. The zero value means that the file has none.
type MemberProcess struct {
	Host   string
	PID    uint32 // 0 if the process is in a PID namespace that its daemon cannot see
	Token  uint64
	IsAway bool
}

type (
	// A Writer is a PW or EX lock, as one host describes it to another.
	Writer = members.Writer
	// A WritersQuery asks a host for its writers of some files.
	WritersQuery = members.Query
)

// A MemberSearch finds the members among the files of one directory, as of one view.
type MemberSearch struct {
	View *state.View

	host         *Host
	session      uint64
	watchedSince uint64
}

// NewMemberSearch starts a search in a directory, with the current view.
func (h *Host) NewMemberSearch(dir uint64) MemberSearch {
	h.mu.Lock()
	defer h.mu.Unlock()
	watchedSince := h.remoteNotices.watchedSince(dir) // first, so that the view is at least as new
	return MemberSearch{View: h.View(), host: h, session: h.session.id(), watchedSince: watchedSince}
}

// Find returns the member of each of the given files, which must come from s.View. It waits up to a
// second for other hosts. If one does not answer, its members are those that were known before.
// Unless isSync is set, the end of another host's lock shows only once its notice has arrived.
func (s MemberSearch) Find(c *Call, files []*state.Node, isSync bool) []MemberProcess {
	c.ParkOnce()
	var local, remote []int // positions in files
	var localInos []uint64
	request := members.Request{View: s.View, WatchedSince: s.watchedSince, IsSync: isSync}
	found := make([]MemberProcess, len(files))
	for i, n := range files {
		switch m, session := n.Member, writingSession(s.View, n); {
		case n.IsInMaintenance():
		case m != nil:
			found[i] = MemberProcess{Host: m.Host, PID: m.PID, Token: m.Token, IsAway: m.IsAway()}
		case session == 0:
		case session == s.session:
			local = append(local, i)
			localInos = append(localInos, n.Ino)
		default:
			remote = append(remote, i)
			request.Files = append(request.Files, members.File{Node: n, Session: session})
		}
	}

	for i, w := range s.host.members.Find(request) {
		if file := request.Files[i]; w.HasWritten(file.Node) {
			found[remote[i]] = MemberProcess{Host: s.View.HostOf(file.Session), PID: w.PID, Token: w.Token}
		}
	}
	for i, w := range s.host.localWriters(localInos) {
		if w.HasWritten(files[local[i]]) {
			found[local[i]] = MemberProcess{Host: s.host.cfg.Name, PID: w.PID, Token: w.Token}
		}
	}
	return found
}

// DependsOnLock reports whether Find's result for n can change without a log entry about n.
func (s MemberSearch) DependsOnLock(n *state.Node) bool {
	return n.Member == nil && writingSession(s.View, n) != 0
}

// withMember appends a file's registered member to a listing of its locks, as an EX lock, if it
// holds its name.
func (h *Host) withMember(infos []LockInfo, ino uint64) []LockInfo {
	n := h.View().Node(ino)
	if n == nil || !n.Member.HoldsName() {
		return infos
	}
	m := n.Member
	return append(infos, LockInfo{
		Ino: ino, Host: m.Host, Mode: queue.EX, PID: m.PID, Tgid: m.PID, UID: m.UID, Comm: m.Comm, Since: time.Unix(0, m.Since),
		Token: m.Token, FirstCommit: n.Generation, memberFile: n,
	})
}

// revokeMember removes the member of a file from a listing. Its process will register again.
func (h *Host) revokeMember(c *Call, n *state.Node) error {
	op := &statepb.Unregister{Parent: n.Parent, Name: []byte(n.Name), Id: n.Member.ID}
	_, err := h.Execute(c, &statepb.Command{Op: &statepb.Command_Unregister{Unregister: op}})
	if errors.Is(err, state.NotFound) {
		return ErrNotHeld
	}
	return err
}

// writingSession returns the session that may have a member for n, or 0. A host lock precedes every
// commit under it, so this misses no lock, however young.
func writingSession(v *state.View, n *state.Node) uint64 {
	if n.Invalid {
		return 0
	}
	for x := range v.HostLocks(n.Ino) {
		if !x.Mode.Writes() {
			continue
		}
		if _, isAlive := v.Session(x.Session); isAlive {
			return x.Session
		}
	}
	return 0
}

// LocalWriters answers another host's MemberSearch.
func (h *Host) LocalWriters(ctx context.Context, q WritersQuery) ([]Writer, error) {
	if err := h.proposer.awaitHandled(ctx, q.Index); err != nil {
		return nil, err
	}
	writers := h.localWriters(q.Inos)
	if h.Session() != q.Session {
		return nil, errSessionLost
	}
	return writers, nil
}

// localWriters returns the writer of each resource. It leaves out locks that have been lost, and
// those without a commit.
func (h *Host) localWriters(inos []uint64) []Writer {
	writers := make([]Writer, 0, len(inos))
	var unreported []LockInfo // their processes have to be looked up in /proc
	var positions []int       // of those, in writers
	for batch := range slices.Chunk(inos, resourcesPerBatch) {
		h.lockAndUpdateTime()
		v := h.View()
		for _, ino := range batch {
			l := h.writerOf(ino)
			if l == nil || !l.isHeldByProgram() || l.firstCommitGeneration() == 0 {
				writers = append(writers, Writer{})
				continue
			}

			w := Writer{Token: l.entry.Token, FirstCommit: l.firstCommitGeneration()}
			if report := v.Report(state.ReportKey{Ino: ino, Session: h.session.id(), ID: l.reportID}); report != nil {
				w.PID = members.ProcessOf(report)
			} else {
				unreported = append(unreported, h.lockInfo(&l.entry, h.bootWallTime()))
				positions = append(positions, len(writers))
			}
			writers = append(writers, w)
		}
		h.unlock()
	}

	h.NewLister().addProcesses(unreported)
	for i, l := range unreported {
		writers[positions[i]].PID = cmp.Or(l.Tgid, l.PID)
	}
	return writers
}

// askForWriters implements members.Config.Ask.
func (h *Host) askForWriters(ctx context.Context, host string, q WritersQuery) ([]Writer, error) {
	return h.cfg.Log.FindWriters(ctx, host, q)
}
