package controldir

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// locksDir is a directory under .lockfs/held, which shows locks, or .lockfs/waiting, which shows
// waiting requests. Both mirror the tree, so held/db/orders is the locksDir for the resource
// db/orders.
//
//   - A file's locksDir contains one lockInfoFile per lock on the file.
//   - A directory's locksDir lists a locksDir for each child that has locks on or below it.
//     Children without locks are not listed, but can still be looked up.
//   - The locks on a directory itself are in a special entry, DIR/.lock.
//
// The tree may also contain a real node named DIR/.lock. If that node is a file, the special entry
// shows its locks too. If it is a directory, its locksDir is DIR/.lock/dir (see HiddenDirName).
type locksDir struct {
	ino          uint64 // the resource
	showsWaiters bool   // part of .lockfs/waiting
	isDirLock    bool   // this is a directory's `.lock` entry
}

// hiddenDir returns the real directory that d hides, or nil. In .lockfs/held and .lockfs/waiting, a
// directory's own locks are listed under the name .lock. That entry hides any real subdirectory
// with the same name.
func (d locksDir) hiddenDir(v *state.View) *state.Node {
	if entry := v.Lookup(d.ino, state.LockName); d.isDirLock && entry != nil && entry.Dir {
		return entry
	}
	return nil
}

// hiddenFile returns the real file that d hides, or nil. In .lockfs/held and .lockfs/waiting, a
// directory's own locks are listed under the name .lock. A real file with the same name cannot have
// a separate entry, so its locks are listed together with the directory's.
func (d locksDir) hiddenFile(v *state.View) *state.Node {
	if !d.isDirLock {
		return nil
	}
	if entry := v.Lookup(d.ino, state.LockName); entry != nil && !entry.Dir {
		return entry
	}
	return nil
}

// isCrowded reports whether d contains so many locks that it is expensive to list.
func (d locksDir) isCrowded(f *FS) bool {
	file := d.hiddenFile(f.host.View())
	return f.host.IsCrowded(d.ino) || (file != nil && f.host.IsCrowded(file.Ino))
}

// attr gives d the read and search permissions of the directory that it mirrors, so that the kernel
// applies the rule of permission.Visibility.
func (d locksDir) attr(f *FS, _ *lockd.Call, a *fuse.Attr) bool {
	n := f.host.View().Node(d.ino)
	if n == nil {
		return false
	}
	a.Uid, a.Gid = n.UID, n.GID
	switch {
	case n.Dir && !d.isDirLock:
		a.Mode = syscall.S_IFDIR | n.Perm&0o555
	case d.showsWaiters:
		a.Mode = syscall.S_IFDIR | 0o555
	default:
		a.Mode = syscall.S_IFDIR | 0o755 // the owner may revoke locks; see Revoke
	}
	return true
}

func (d locksDir) lookup(f *FS, name string) (controlNode, bool) {
	v := f.host.View()
	n := v.Node(d.ino)
	if n == nil {
		return nil, false
	}
	if hidden := d.hiddenDir(v); hidden != nil && name == HiddenDirName {
		return locksDir{ino: hidden.Ino, showsWaiters: d.showsWaiters}, true
	}
	if !n.Dir || d.isDirLock {
		return d.fileNamed(name), true
	}
	if name == state.LockName {
		return locksDir{ino: d.ino, showsWaiters: d.showsWaiters, isDirLock: true}, true
	}
	child := v.Lookup(d.ino, name)
	if child == nil && name == ShadowedDirName {
		child = v.Lookup(d.ino, state.LockName)
	}
	if child == nil {
		return nil, false
	}
	return locksDir{ino: child.Ino, showsWaiters: d.showsWaiters}, true
}

// fileNamed returns a file in a directory that lists one resource's locks.
func (d locksDir) fileNamed(name string) controlNode {
	if treeReports[name] != nil && !d.showsWaiters {
		return namedFile{dir: d, name: name}
	}
	return lockInfoFile{dir: d, name: name} // attr checks whether the lock exists
}

// askForHolders prepares a listing of one resource's locks, so that it includes those that other
// hosts have not reported yet.
func (d locksDir) askForHolders(f *FS, c *lockd.Call) {
	v := f.host.View()
	n := v.Node(d.ino)
	if n == nil || d.showsWaiters {
		return
	}
	if !n.Dir || d.isDirLock {
		f.host.AskForHolders(c, d.ino)
	}
	if file := d.hiddenFile(v); file != nil {
		f.host.AskForHolders(c, file.Ino)
	}
}

func (d locksDir) list(f *FS) (entries []fuse.DirEntry) {
	v := f.host.View()
	n := v.Node(d.ino)
	if n == nil {
		return nil
	}

	if !n.Dir || d.isDirLock {
		return d.listLocks(f, v)
	}

	locked := f.lockedNodesFor(d)
	entry := v.Lookup(d.ino, state.LockName)
	if locked[d.ino]&lockedItself != 0 || (entry != nil && locked[entry.Ino] != 0) {
		entries = append(entries, dirEntry(state.LockName, true, d.ino))
	}
	if locked[d.ino]&lockedBelow == 0 {
		return entries
	}
	for child := range v.ReadDir(d.ino, "") {
		if locked[child.Ino] != 0 && child != entry {
			entries = append(entries, dirEntry(child.Name, true, child.Ino))
		}
	}
	return entries
}

// listLocks lists a directory that has one entry for each lock on its resource.
func (d locksDir) listLocks(f *FS, v *state.View) []fuse.DirEntry {
	if d.isCrowded(f) {
		f.options.Shared.crowdMu.Lock()
		defer f.options.Shared.crowdMu.Unlock()
	}
	locks := d.locks(f, f.host.NewLister())
	entries := make([]fuse.DirEntry, 0, len(locks))
	for _, l := range locks {
		entries = append(entries, dirEntry(l.fileName, false, d.ino))
	}
	f.listings.noteListing(d, locks)
	if hidden := d.hiddenDir(v); hidden != nil {
		entries = append(entries, dirEntry(HiddenDirName, true, hidden.Ino))
	}
	return entries
}

// namedLock pairs a lock with its file name under held/ or waiting/.
type namedLock struct {
	fileName  string
	hasNumber bool // the name ends in "#2", "#3" and so on
	*lockd.LockInfo
}

// locks returns the resource's locks or waiting requests, with their file names. A lock is named
// like `EX@host1:4711`, a waiting request `001.EX@host2:99`, a byte-range lock
// `PR.0-99@host1:4711`, and the lock of a process in another PID namespace `EX@host1:0#7`, where 7
// is its pseudo-PID. Duplicate names get the suffixes "#2", "#3" and so on.
func (d locksDir) locks(f *FS, lister *lockd.Lister) []namedLock {
	describe := lister.Locks
	if d.showsWaiters {
		describe = lister.Requests
	}
	locks := describe(d.ino)
	if file := d.hiddenFile(f.host.View()); file != nil {
		locks = append(locks, describe(file.Ino)...)
	}

	list := make([]namedLock, 0, len(locks))
	count := make(map[string]int)
	position := 0
	for i := range locks {
		l := &locks[i]
		mode, prefix := l.Mode, ""
		if d.showsWaiters {
			mode = l.Wanted
		}
		if mode == queue.None {
			continue
		}

		if d.showsWaiters {
			position++
			prefix = fmt.Sprintf("%03d.", position)
		}
		name := prefix + mode.String() + rangeSuffix(l.Range) + "@" + strings.ReplaceAll(l.Host, "/", "_") + ":" +
			strconv.FormatUint(uint64(processID(l)), 10)
		if l.PseudoPID != 0 {
			name += "#" + strconv.FormatUint(l.PseudoPID, 10)
		}

		count[name]++
		n := count[name]
		if n > 1 {
			name += "#" + strconv.Itoa(n)
		}
		list = append(list, namedLock{name, n > 1, l})
	}
	return list
}

// rangeSuffix returns the range part of a byte-range lock's file name: `.0-99`, or `.100-` if the
// range extends to the end of the file. It returns "" for a nil range.
func rangeSuffix(r *lockd.ByteRange) string {
	if r == nil {
		return ""
	}
	return "." + r.String()
}

// processID returns the ID of the lock's process, falling back to the ID of the requesting thread
// if the process has exited.
func processID(l *lockd.LockInfo) uint32 {
	if l.Tgid != 0 {
		return l.Tgid
	}
	return l.PID
}

// lockInfoFile is a file under held/ or waiting/ that describes one lock or waiting request.
type lockInfoFile struct {
	publicFile
	dir  locksDir
	name string
}

// attr reports the lock's user as the file's owner, and the time of the grant or request as its
// timestamps.
func (l lockInfoFile) attr(f *FS, c *lockd.Call, a *fuse.Attr) bool {
	lock, ok := l.find(f, c)
	if !ok {
		return false
	}
	a.Uid = lock.UID
	since := uint64(lock.Since.UnixNano())
	a.Mtime, a.Mtimensec = since/1e9, uint32(since%1e9)
	a.Ctime, a.Ctimensec = a.Mtime, a.Mtimensec
	a.Atime, a.Atimensec = a.Mtime, a.Mtimensec
	return true
}

func (l lockInfoFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	lock, ok := l.find(f, c)
	if !ok {
		return nil, syscall.ENOENT
	}
	var t keyValueLines
	f.describeLock(&t, c, f.host.NewLister(), lock.LockInfo)
	return &virtualfile.Text{Bytes: t}, 0
}

// describeLock appends to t the contents of a lock's file under held/ or waiting/. Only the lock's
// owner and root see the process's command line.
func (f *FS) describeLock(t *keyValueLines, c *lockd.Call, lister *lockd.Lister, lock *lockd.LockInfo) {
	t.add("path", f.host.View().Path(lock.Ino))
	t.add("host", lock.Host)
	t.add("pid", strconv.FormatUint(uint64(processID(lock)), 10))
	if lock.PseudoPID != 0 {
		t.add("unseen", strconv.FormatUint(lock.PseudoPID, 10))
	}
	if lock.Task != 0 {
		t.add("task", strconv.FormatUint(uint64(lock.Task), 10))
	}
	t.add("uid", strconv.FormatUint(uint64(lock.UID), 10))
	addProcessName(t.add, "", lister.Comm(lock))
	if c.UID == 0 || c.UID == lock.UID {
		t.add("command", lister.Cmdline(c, lock))
	}

	t.add("mode", modeName(lock.Mode))
	t.add("wanted", modeName(lock.Wanted))
	if lock.Convert {
		t.add("converting", "1")
	}
	if lock.IsOrphan() {
		t.add("orphan", "1")
	}
	if lock.IsMember() {
		t.add("member", "1")
	}
	if lock.IsLost {
		t.add("lost", "1")
	}
	t.add("since", formatTime(lock.Since))
	if lock.Range != nil {
		t.add("range", lock.Range.String())
	}
	if lock.Mode != queue.None && lock.Range == nil {
		t.add("token", strconv.FormatUint(lock.Token, 10))
	}
	if lock.TTL > 0 {
		t.add("ttl", lock.TTL.String())
	}
	f.describeHoldOptions(t, lock)
	if fence := f.host.View().FenceOf(lock.Ino, fencedMode(lock)); fence != state.NoFence && !lock.IsOrphan() && !lock.IsMember() {
		t.add("fence", fence.String())
	}
	t.add("options", lock.Flags.String())
	f.describeBlockers(t, lister, lock)
}

// describeBlockers appends to t the lines that say what a request is waiting for.
func (f *FS) describeBlockers(t *keyValueLines, lister *lockd.Lister, lock *lockd.LockInfo) {
	// Byte-range locks have no intents, so only a lock delay on the file itself blocks them.
	at := f.host.View().FindLockDelay(lock.Ino, lock.Wanted)
	if at == lock.Ino || (at != 0 && lock.Range == nil) {
		t.add("lock-delay", f.host.View().Path(at))
	}
	blockedBy, inherits := lister.Blockers(lock)
	byComm, byJob := formatProcesses(blockedBy, false), formatProcesses(blockedBy, true)
	t.add("blocked-by", byComm)
	if byJob != byComm {
		t.add("blocking-jobs", byJob)
	}
	if lock.Wanted != queue.None {
		t.add("circle", lister.CycleKind(lock))
	}
	t.add("inherits", formatProcesses(inherits, false))
	if lock.Wanted != queue.None {
		t.add("ancestors", formatProcesses(lister.Ancestors(lock), false))
	}
}

// describeHoldOptions appends the lines that describe a hold or keyed lock. It shows only part of
// the key, just enough to recognize the lock after another process has adopted it.
func (f *FS) describeHoldOptions(t *keyValueLines, lock *lockd.LockInfo) {
	terms, end := f.host.HoldOptionsOf(lock)
	if terms == nil {
		return
	}
	label := state.HoldLabel{Note: terms.Note}
	if terms.Key != 0 {
		t.add("max-outage", terms.Duration.String())
		t.add("key-id", strconv.FormatUint(terms.Key>>40, 10))
	} else {
		t.add("hold", "1")
		label = state.ParseHoldLabel(terms.Note)
	}
	if !end.IsZero() {
		t.add("ends", formatTime(end))
	}
	t.add("note", label.Note)
	t.add("owner", label.Owner)
	t.add("sudo-user", label.SudoUser)
}

// fencedMode returns the mode to use when checking whether a fence applies to a lock or request.
// Byte-range locks count as EX.
func fencedMode(l *lockd.LockInfo) queue.Mode {
	if l.Range != nil {
		return queue.EX
	}
	return max(l.Mode, l.Wanted)
}

// ShadowedDirName is the name of a real directory named .lock in the lock view. The listings accept
// it too, so that commands find the locks below a path in that view.
const ShadowedDirName = state.LockName + "@dir"
