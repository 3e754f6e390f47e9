// This file finds the members of a directory, and answers other hosts' questions about them; see
// package members.

package lockd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/lockfs/lockfs/lockd/internal/members"
	"github.com/lockfs/lockfs/lockd/state"
)

// A Member is the holder of the PW or EX lock during which a file's value was committed. The zero
// value means that the file has none.
type Member struct {
	Host  string
	PID   uint32 // 0 if the process is in a PID namespace that its daemon cannot see
	Token uint64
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
func (s MemberSearch) Find(c *Call, files []*state.Node, isSync bool) []Member {
	c.ParkOnce()
	var local, remote []int // positions in files
	var localInos []uint64
	request := members.Request{View: s.View, WatchedSince: s.watchedSince, IsSync: isSync}
	for i, n := range files {
		switch session := writingSession(s.View, n); session {
		case 0:
		case s.session:
			local = append(local, i)
			localInos = append(localInos, n.Ino)
		default:
			remote = append(remote, i)
			request.Files = append(request.Files, members.File{Node: n, Session: session})
		}
	}

	found := make([]Member, len(files))
	for i, w := range s.host.members.Find(request) {
		if file := request.Files[i]; w.HasWritten(file.Node) {
			found[remote[i]] = Member{Host: s.View.HostOf(file.Session), PID: w.PID, Token: w.Token}
		}
	}
	for i, w := range s.host.localWriters(localInos) {
		if w.HasWritten(files[local[i]]) {
			found[local[i]] = Member{Host: s.host.cfg.Name, PID: w.PID, Token: w.Token}
		}
	}
	return found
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
	writers, err := h.cfg.Log.FindWriters(ctx, host, q)
	if errors.Is(err, ErrOlderVersion) {
		return h.askForEachWriter(ctx, host, q)
	}
	return writers, err
}

// askForEachWriter asks a host of version 0.11, which answers for one file at a time.
func (h *Host) askForEachWriter(ctx context.Context, host string, q WritersQuery) ([]Writer, error) {
	writers := make([]Writer, len(q.Inos))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(maxHolderQueries)
	for i, ino := range q.Inos {
		calls.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			l, err := h.cfg.Log.FindWriter(ctx, host, WriterQuery{Ino: ino, Session: q.Session, Index: q.Index})
			if l != nil {
				writers[i] = Writer{Token: l.Token, FirstCommit: l.FirstCommit, PID: cmp.Or(l.Tgid, l.PID)}
			}
			return err
		})
	}
	if err := calls.Wait(); err != nil {
		return nil, err
	}
	return writers, nil
}
