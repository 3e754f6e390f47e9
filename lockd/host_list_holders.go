// This file asks and answers questions about one resource's holders; see package holderquery.

package lockd

import (
	"context"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/holderquery"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

type (
	// A LockSummary is a held lock, as one host describes it to another.
	LockSummary = holderquery.LockSummary
	// A WriterQuery asks a host for its PW or EX lock on a resource.
	WriterQuery = holderquery.WriterQuery
	// A ShownWriter is the latest PW or EX lock that this host has shown in a resource's status.
	ShownWriter = holderquery.ShownWriter
)

// maxHoldersAnswered limits the locks in the answer of one host.
const maxHoldersAnswered = 64

// AskForHolders asks the hosts that may have unreported locks on a resource, so that [Lister.Locks]
// and [Host.EachLockMode] include those locks. For a host that does not answer in time, they go
// by its reports alone.
func (h *Host) AskForHolders(c *Call, ino uint64) {
	if h.CheckLease() == nil {
		h.holderQueries.Ask(c.ParkOnce, ino)
	}
}

// AwaitHostsWithLock waits until the hosts that could grant a resource from their caches have applied
// every entry that this host has. It returns false if one of them does not answer in time.
func (h *Host) AwaitHostsWithLock(c *Call, ino uint64) bool {
	return h.holderQueries.AwaitSessions(c.ParkOnce, ino)
}

// LocalHolders answers another host's AskForHolders, oldest lock first. It omits persistent locks,
// which the replicated state has from the start. Like the reports, it includes a lost lock that
// excludes others until its holder has stopped.
func (h *Host) LocalHolders(ctx context.Context, ino uint64) ([]LockSummary, error) {
	if err := h.awaitCloses(ctx, ino); err != nil {
		return nil, err
	}

	var infos []LockInfo
	base := h.bootWallTime()
	h.lockAndUpdateTime()
	looks := 0
	for t := range h.table.ConflictingLocks(ino, queue.EX) {
		looks++
		if looks > maxHoldersAnswered {
			break
		}
		l := t.User.(*Lock)
		hasHolder := l.isHeldByProgram() || l.termination() != nil
		if hasHolder && t.Flags&queue.Persistent == 0 {
			info := h.lockInfo(t, base)
			if h.lateGrants.mayBeRefused(l) {
				info.Flags |= holderquery.RefusableFlag
			}
			infos = append(infos, info)
		}
	}
	h.unlock()

	answer := h.describeForOtherHost(infos)
	slices.SortStableFunc(answer, func(a, b LockSummary) int { return a.Since.Compare(b.Since) })
	return answer, nil
}

// describeForOtherHost adds the processes to local locks, and keeps only what an answer carries.
func (h *Host) describeForOtherHost(infos []LockInfo) []LockSummary {
	lister := h.NewLister()
	lister.addProcesses(infos)
	answer := make([]LockSummary, len(infos))
	for i, l := range infos {
		answer[i] = l.summary()
		answer[i].Comm = lister.Comm(&l)
	}
	return answer
}

// ShownWriter returns the argument for [Host.FindAuthor]. Call it before AskForHolders.
func (h *Host) ShownWriter(ino uint64) ShownWriter { return h.holderQueries.ShownWriter(ino) }

// FindAuthor returns the token of the PW or EX lock during which n's value in v was committed. It
// returns 0 if that lock is not among the holders, or if its host does not answer. The holders must
// have been listed after v was taken.
//
// Reports lag, so the writer's host may answer that the lock has been released or passed on.
// FindAuthor returns the holders with that correction. Unless isSync is set, it does not ask again
// about a lock that is known to have committed an earlier value.
//
// The corrected holders never go back to a writer that precedes shown; see [Host.ShownWriter].
func (h *Host) FindAuthor(c *Call, v *state.View, n *state.Node, holders []*LockInfo, shown ShownWriter, isSync bool) (token uint64, corrected []*LockInfo) {
	current := h.replaceFormerWriters(c, v, n, holders, shown)
	token, corrected = h.checkAuthor(c, v, n, current, isSync)
	h.noteShownWriter(v, n.Ino, corrected, shown)
	return token, corrected
}

// replaceFormerWriters removes the locks of other hosts that shown outdates. If that leaves no
// writer, it adds the one that their host has instead. It asks that host only while the lease
// lasts.
func (h *Host) replaceFormerWriters(c *Call, v *state.View, n *state.Node, holders []*LockInfo, shown ShownWriter) []*LockInfo {
	mayAsk := h.CheckLease() == nil
	isFormer := func(l *LockInfo) bool { return isWriter(l) && l.session != 0 && shown.Outdates(l.Token) }
	i := slices.IndexFunc(holders, isFormer)
	if i < 0 {
		return holders
	}

	formerInfo := holders[i]
	holders = slices.DeleteFunc(holders, isFormer)
	if slices.ContainsFunc(holders, isWriter) {
		return holders
	}

	former := formerInfo.listedLock()
	var successor *holderquery.ListedLock
	if mayAsk {
		c.ParkOnce()
		successor = h.holderQueries.AskForSuccessor(v, n, former, shown)
	} else {
		successor = shown.InPlaceOf(v, former)
	}
	switch successor {
	case nil:
		return holders
	case former:
		return slices.Insert(holders, i, formerInfo)
	}
	return slices.Insert(holders, i, infoOfListedLock(successor))
}

// noteShownWriter records the writer among the holders that a status shows.
func (h *Host) noteShownWriter(v *state.View, ino uint64, holders []*LockInfo, before ShownWriter) {
	var writer *holderquery.ListedLock
	isUnreported := false
	if i := slices.IndexFunc(holders, isWriter); i >= 0 {
		l := holders[i]
		writer = l.listedLock()
		isUnreported = !l.IsLocal && !l.IsOrphan() && !l.IsMember() && l.reportID == 0
	}
	h.holderQueries.NoteShownWriter(v, ino, before, writer, isUnreported)
}

func isWriter(l *LockInfo) bool { return l.Mode.Writes() }

func (h *Host) checkAuthor(c *Call, v *state.View, n *state.Node, holders []*LockInfo, isSync bool) (token uint64, corrected []*LockInfo) {
	i := slices.IndexFunc(holders, isWriter)
	if i < 0 || n.Generation == 0 {
		return 0, holders
	}

	writer := holders[i]
	listed := writer.listedLock()
	isAuthor := listed.HasCommitIn(n)
	if writer.session != 0 && h.CheckLease() == nil {
		c.ParkOnce()
		var current *holderquery.ListedLock
		current, isAuthor = h.holderQueries.CheckWriter(v, n, listed, isSync)
		if current != listed {
			writer = infoOfListedLock(current)
		}
	}
	if writer == nil {
		return 0, slices.Delete(holders, i, i+1)
	}
	holders[i] = writer
	if !isAuthor {
		return 0, holders
	}
	return writer.Token, holders
}

// LocalWriter answers another host's FindAuthor. It returns nil if there is no PW or EX lock.
func (h *Host) LocalWriter(ctx context.Context, q WriterQuery) (*LockSummary, error) {
	if err := h.proposer.awaitHandled(ctx, q.Index); err != nil {
		return nil, err
	}

	var infos []LockInfo
	h.lockAndUpdateTime()
	session := h.session.id()
	if l := h.writerOf(q.Ino); l != nil {
		infos = append(infos, h.lockInfo(&l.entry, h.bootWallTime()))
	}
	h.unlock()

	switch {
	case session != q.Session:
		return nil, errSessionLost // its locks exclude others until it ends in the state
	case infos == nil:
		return nil, nil
	}
	return &h.describeForOtherHost(infos)[0], nil
}

// writerOf returns the local PW or EX lock on a resource, or nil. It prefers a lock to its
// substitute.
func (h *Host) writerOf(ino uint64) (writer *Lock) {
	h.mu.AssertHeld()
	for t := range h.table.ConflictingLocks(ino, queue.PR) {
		if !t.Mode.Writes() {
			return nil // a CW lock excludes writers
		}
		writer = t.User.(*Lock)
		if !writer.lost.Load() {
			break
		}
	}
	return writer
}

// noteCommit tells a resource's local writer of a ValueCommitted change.
func (h *Host) noteCommit(c *state.Change) {
	if l := h.writerOf(c.Ino); l != nil {
		l.noteCommit(c.Generation)
	}
}
