package fs

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// openRequest holds the parameters of an OPEN, derived from its access mode or alias.
type openRequest struct {
	ino             uint64
	mode            queue.Mode     // lock mode, or None to take no lock
	wait            time.Duration  // lock timeout; 0 waits forever, negative doesn't wait
	flags           ioc.Flags      // from the alias
	ttl             time.Duration  // from the alias; 0 means unlimited
	grace           time.Duration  // from the alias; 0 promises nothing
	feedID, tag     uint64         // from the alias; a feedID of 0 means no feed
	task            uint32         // from the alias; 0 means the whole process
	keyUse          alias.KeyUse   // from the alias
	borrowsLock     bool           // the alias is name@pw,held; see loan
	writesReplace   bool           // the alias has the replace option
	checksAtClose   bool           // the alias has the checkclose option
	reportsBlocking bool           // the alias has the blocking option
	isOutput        bool           // see lockd.ForOutput
	kernelChecked   permission.Set // permissions that the kernel has already checked

	aliasFile uint64 // aliasNode.node at the start of the OPEN
}

var valueKinds = [...]lockd.ValueKind{
	alias.NoKey: lockd.OrdinaryValue, alias.Key: lockd.KeyValue, alias.KeptKey: lockd.KeyValue, alias.TermKey: lockd.TermValue,
}

func (o openRequest) lockRequest(isTryLock bool) lockd.Request {
	r := lockd.Request{Ino: o.ino, Mode: o.mode, Flags: toQueueFlags(o.flags), Wait: o.wait, TTL: o.ttl, Opens: true}
	r.Task = o.task
	r.HasAliasTask = o.task != 0
	r.ValueKind = valueKinds[o.keyUse]
	r.Purpose = o.purpose()
	if isTryLock || o.wait < 0 {
		r.Flags |= queue.NoQueue
		r.Wait = 0
	}
	return r
}

// purpose tells the host what an open requests its lock for, which decides whether `lockfs drain`
// serves it.
func (o openRequest) purpose() lockd.Purpose {
	// These are the options of a leader in the manual's protocol.md.
	hasLeaderGrace := o.grace == ioc.LeaderGrace || o.grace > lockd.NoticeGrace
	switch {
	case o.isOutput:
		return lockd.ForOutput
	case o.keyUse == alias.TermKey, o.feedID != 0 && hasLeaderGrace:
		return lockd.ForLeadership
	}
	return lockd.ForWork
}

// hasOutputFlags reports whether the flags of a plain open(2) make it output.
func hasOutputFlags(flags int) bool {
	switch flags & unix.O_ACCMODE {
	case unix.O_WRONLY:
		return true
	case unix.O_RDWR:
		return flags&(unix.O_APPEND|unix.O_EXCL) != 0
	}
	return false
}
