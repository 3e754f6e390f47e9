package controldir

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// readEntries reads a whole directory under .lockfs by calling ioc.CmdEntries repeatedly. It
// returns the combined text and the number of calls.
func (r *rig) readEntries(uid uint32, path string) (text string, calls int) {
	r.t.Helper()
	node := r.lookup(r.plain, path)
	entries := r.openDir(r.plain, node, uid)
	for part := (ioc.Entries{}); calls == 0 || part.Next != 0; calls++ {
		payload, reply := make([]byte, ioc.ValueSize), make([]byte, ioc.ValueSize)
		ioc.Entries{Next: part.Next}.Encode(payload)
		r.wantStatus("ioctl", fuse.Status(r.plain.DescribeEntries(callOf(uid), node, entries, payload, reply)), fuse.OK)
		var err error
		if part, err = ioc.DecodeEntries(reply); err != nil {
			r.t.Fatal(err)
		}
		text += part.Text
	}
	return text, calls
}

// lockInNewDirectory creates a directory with files f0, f1 and so on, and takes counts[i] locks on
// the ith file.
func (r *rig) lockInNewDirectory(name string, perm uint32, counts ...int) {
	r.t.Helper()
	dir := r.makeNode(state.Root, name, perm, true)
	for i, count := range counts {
		file := r.makeNode(dir, fmt.Sprint("f", i), 0o644, false)
		for range count {
			if err := r.host.Lock(callOf(0), new(lockd.Lock), lockd.Request{Ino: file, Mode: queue.PR}); err != nil {
				r.t.Fatal(err)
			}
		}
	}
}

// TestEntriesIoctlMatchesLockFiles checks that the ioctl returns the same text as the files under
// held/, even for a file that has too many locks to describe in a single call.
func TestEntriesIoctlMatchesLockFiles(t *testing.T) {
	r := newRig(t)
	r.lockInNewDirectory("d", 0o755, 2, 200, 0, 1)
	for _, uid := range []uint32{0, 1000} {
		contents := func(file, prefix string) (text string) {
			for _, name := range r.list(r.plain, "held/d/"+file) {
				fh := r.open(r.plain, "held/d/"+file+"/"+name, syscall.O_RDONLY, uid, fuse.OK)
				text += "entry=" + prefix + name + "\n" + r.readPart(fh, 0, 1<<16, fuse.OK)
			}
			return withoutTimes(text)
		}
		if got, _ := r.readEntries(uid, "held/d"); withoutTimes(got) != contents("f0", "f0/")+contents("f3", "f3/") {
			t.Errorf("user %d: the entries of the directory differ from its files:\n%s", uid, got)
		}
		if got, calls := r.readEntries(uid, "held/d/f1"); withoutTimes(got) != contents("f1", "") || calls < 2 {
			t.Errorf("user %d: the entries of the file, read in %d calls, should match its lock files and take at least 2 calls:\n%s", uid, calls, got)
		}
	}
}

// withoutTimes removes the grant times, which differ slightly between two listings.
func withoutTimes(text string) (rest string) {
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "since=") {
			rest += line
		}
	}
	return rest
}

func TestEntriesNeedPermissionToSearch(t *testing.T) {
	r := newRig(t)
	r.lockInNewDirectory("d", 0o744, 1)
	for uid, want := range map[uint32]int{0: 1, 1000: 0} {
		if text, _ := r.readEntries(uid, "held/d"); strings.Count(text, "entry=") != want {
			t.Errorf("user %d gets %q, want %d locks", uid, text, want)
		}
	}
}
