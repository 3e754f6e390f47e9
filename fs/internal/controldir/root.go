package controldir

import (
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// rootDir is the directory .lockfs.
type rootDir struct{}

// Names of the directories in .lockfs. The handover also uses these names to say which directory a
// node is in.
const (
	heldName    = "held"
	hostsName   = "hosts"
	treeName    = "tree"
	waitingName = "waiting"
)

// HiddenDirName resolves a name clash in .lockfs/held and .lockfs/waiting. There, the entry .lock
// lists the locks on its parent directory. If the tree has a real subdirectory named .lock, that
// subdirectory appears as .lock/dir instead.
const HiddenDirName = "dir"

// rootEntry is an entry of .lockfs.
type rootEntry struct {
	name   string
	node   controlNode
	exists bool // false if Options does not provide the data
}

// rootEntries returns the entries of .lockfs in listing order.
func rootEntries(o *Options) []rootEntry {
	entries := []rootEntry{
		{"control", commandFile{}, o.Control != nil}, // commands to the daemon
		// recent deadlocks, in full
		{"deadlocks", deadlocksFile{}, true},
		{"digest", digestFile{}, true}, // a hash of the whole state
		// notices for the whole tree
		{"events", eventsFile{}, true},
		// held/PATH…/: one file for each lock
		{heldName, locksDir{ino: state.Root}, true},
		// queries about past lock events
		{"history", historyFile{}, true},
		// hosts/NAME: one file for each host of the cluster
		{hostsName, hostsDir{}, o.Hosts != nil},
		{"jobs", jobsFile{}, true},                      // the scheduled jobs
		{"metrics", metricsFile{}, o.Metrics != nil},    // the metrics of the daemon
		{"services", servicesFile{}, true},              // the services and their members
		{"snapshot", snapshotFile{}, o.Snapshot != nil}, // the whole state
		{"status", statusFile{}, true},                  // the state of this host
		// tree/DIR…/.lock: the lock files of the directories
		{treeName, treeDir{ino: state.Root}, o.HasTree},
		// waiting/PATH…/: one file for each waiting request
		{waitingName, locksDir{ino: state.Root, showsWaiters: true}, true},
	}
	return slices.DeleteFunc(entries, func(e rootEntry) bool { return !e.exists })
}

// attr makes the daemon's user the owner of .lockfs, so that the kernel lets the daemon's own
// system calls modify names in it; see fs/own_calls.go.
func (rootDir) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode, a.Uid = syscall.S_IFDIR|0o755, DaemonUID
	return true
}

func (rootDir) lookup(f *FS, name string) (controlNode, bool) {
	for _, e := range f.root {
		if e.name == name {
			return e.node, true
		}
	}
	return nil, false
}

func (rootDir) list(f *FS) (entries []fuse.DirEntry) {
	for _, e := range f.root {
		_, dir := e.node.(controlDir)
		entries = append(entries, dirEntry(e.name, dir, 0))
	}
	return entries
}
