package fs

import (
	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
)

// aliasNode identifies the inode that represents an alias. Lookups of the same file with the same
// alias options share one inode. If each LOOKUP returned a new inode, the kernel would replace the
// directory entry each time, and concurrent opens would keep disrupting each other's lookups.
//
// The inode's attributes are computed for each LOOKUP and each permission check, with one exception
// in replyAlias.
type aliasNode struct {
	alias.Alias
	// node is the node ID of the file that the alias refers to. For an alias of a directory, that
	// is the directory's .lock file. With the create option, each LOOKUP and OPEN updates this
	// field, and 0 means that the file did not exist.
	node   uint64
	target aliasTarget // set only with Create, and if isForRequests
}

// An aliasTarget identifies a file by directory and name, because the file may not exist yet. It is
// used for aliases that have the create option.
type aliasTarget struct {
	dir  uint64
	name string
	// uid keeps users from sharing an inode, and with it the kernel's cached pages. Otherwise a
	// user could read data from another file that has had this name, without permission to read
	// that file.
	uid uint32
}

// openRequest returns the parameters for opening an alias of kind alias.Lock.
func (a aliasNode) openRequest() openRequest {
	return openRequest{
		ino: nodeid.Resource(a.node), mode: a.Mode, wait: a.Wait, flags: a.Flags, ttl: a.TTL,
		grace: a.Grace, feedID: a.FeedID, tag: a.Tag, writesReplace: a.Replace, checksAtClose: a.CheckClose,
		kernelChecked: a.KernelCheckedPermissions(), aliasFile: a.node, borrowsLock: a.Held, task: a.Task,
		reportsBlocking: a.Blocking, keyUse: a.Key,
	}
}

// keepsFileIn reports whether the alias asks for an ordinary file in dir. An ephemeral directory
// would delete such a file despite its value, so there it gets a key file.
func (a aliasNode) keepsFileIn(dir *state.Node) bool { return a.Key == alias.KeptKey && !dir.Ephemeral }

// requestKinds has the kind of the files in each kind of alias that is a directory. A member's alias
// is one for the same reason as a channel's.
var requestKinds = map[alias.Kind]alias.Kind{alias.Channel: alias.Requests, alias.MemberDir: alias.Member}

func (a aliasNode) isDirectory() bool { return requestKinds[a.Kind] != 0 }

// isForRequests reports whether a is such a directory, or a file in one.
func (a aliasNode) isForRequests() bool {
	return a.isDirectory() || a.Kind == alias.Requests || a.Kind == alias.Member
}

func exportAlias(a aliasNode) AliasHandover {
	x := AliasHandover{
		Node: a.node, Kind: uint8(a.Kind), Mode: a.Mode, Wait: a.Wait, Flags: a.Flags,
		TTL: a.TTL, IsForKeys: a.IsForKeys, Parent: a.target.dir, Name: a.target.name, UID: a.target.uid,
		Grace: a.Grace, FeedID: a.FeedID, Tag: a.Tag, Replace: a.Replace, Task: a.Task,
		Background: a.Background, CheckClose: a.CheckClose, Blocking: a.Blocking, Slots: a.Slots, Conversion: a.Conversion,
		Key: uint8(a.Key), Dir: a.Dir, MemberID: a.MemberID, Follow: a.Follow,
	}
	if a.Grace == ioc.LeaderGrace {
		x.Grace = ioc.NoticeGrace
		x.IsLeader = true
	}
	return x
}

func importAlias(x AliasHandover) aliasNode {
	a := alias.Alias{
		Kind: alias.Kind(x.Kind), Mode: x.Mode, Wait: x.Wait, Flags: x.Flags,
		TTL: x.TTL, IsForKeys: x.IsForKeys, Create: x.Parent != 0 && x.Dir == 0 && x.MemberID == 0,
		Grace: x.Grace, FeedID: x.FeedID, Tag: x.Tag, Replace: x.Replace, Task: x.Task,
		Background: x.Background, CheckClose: x.CheckClose, Blocking: x.Blocking, Slots: x.Slots, Conversion: x.Conversion,
		Key: alias.KeyUse(x.Key), Dir: x.Dir, MemberID: x.MemberID, Follow: x.Follow,
	}
	if x.IsLeader {
		a.Grace = ioc.LeaderGrace
	}
	return aliasNode{Alias: a, node: x.Node, target: aliasTarget{dir: x.Parent, name: x.Name, uid: x.UID}}
}

// IsAlias reports whether an inode number, as stat(2) returns it in a mount, is that of an alias.
func IsAlias(ino uint64) bool { return nodeid.IsAlias(ino) }

// Resource strips the suffix from an alias, returning the name of the underlying file or directory.
// Any other name is returned unchanged.
func Resource(name string) string { return alias.Resource(name) }

// IsLockFile reports whether an inode number, as stat(2) returns it in a mount, is that of a
// directory's lock file.
func IsLockFile(ino uint64) bool { return nodeid.IsLockFile(ino) }
