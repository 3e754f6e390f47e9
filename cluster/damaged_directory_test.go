package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// smallLog is a set of log limits with small segments, so that even a short test fills several.
var smallLog = storage.Limits{Entries: 1 << 20, Bytes: 1 << 40, TrailingEntries: 60, TrailingBytes: 1 << 30, SegmentBytes: 64 << 10}

// The filled function creates a data directory with several log segments and a snapshot, and
// returns its path and a Config for it. The replicated tree contains files named f0 to f299. If the
// clean argument is false, the directory looks as if the daemon had crashed.
func filled(t testing.TB, clean bool) (dir string, c Config) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	c = testConfig(t, dir)
	c.limits = smallLog
	n, h := start(t, c)
	s := session(t, n, h, 1)

	for i := range 300 {
		err := propose(n, makeFile(s, uint64(2*i+1), fmt.Sprintf("f%d", i)), &statepb.Command{
			Session: s, Seq: uint64(2*i + 2), TimeUnixNs: 1, Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
				Ino: state.Root, Name: []byte("user.x"), Value: bytes.Repeat([]byte("x"), 900),
			}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if i == 200 {
			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}

	if !clean {
		crashed := filepath.Join(t.TempDir(), "data")
		copyDir(t, dir, crashed) // copy while the node is running but idle
		dir = crashed
	}
	stop(t, n)
	c.Dir = dir
	return dir, c
}

func copyDir(t fixture.TB, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("copy %s to %s: %v: %s", from, to, err, out)
	}
}

// fingerprint returns the names, modes, times, sizes and contents of everything below dir, to
// detect any change.
func fingerprint(t testing.TB, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := e.Info()
		if err != nil {
			return err
		}
		fmt.Fprintln(&b, path, fi.Mode(), fi.ModTime().UnixNano(), fi.Size())
		if fi.Mode().IsRegular() {
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			b.Write(data)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// refused checks that Open fails without changing the data directory, and that its error message
// contains each of the given words.
func refused(t *testing.T, c Config, words ...string) {
	t.Helper()
	openFails(t, c, append(words, "lockfs: open the data directory "+c.Dir+": ")...)
}

// openFails is like refused, for an error that need not be about the data directory.
func openFails(t *testing.T, c Config, words ...string) {
	t.Helper()
	before := fingerprint(t, c.Dir)
	n, err := Open(c)
	if err == nil {
		n.Close()
		t.Fatal("Open succeeded, want an error")
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("the error does not say %q: %v", w, err)
		}
	}
	if fingerprint(t, c.Dir) != before {
		t.Error("the directory was changed")
	}
	t.Log(err)
}

func glob(t testing.TB, parts ...string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(parts...))
	if err != nil || len(list) == 0 {
		t.Fatalf("no file matches %v (error: %v)", parts, err)
	}
	slices.Sort(list)
	return list
}

func edit(t testing.TB, path string, change func(b []byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, change(b), 0o600); err != nil {
		t.Fatal(err)
	}
}

func flip(at int) func([]byte) []byte {
	return func(b []byte) []byte { b[at] ^= 0x40; return b }
}

func cut(n int) func([]byte) []byte { return func(b []byte) []byte { return b[:len(b)-n] } }

// lastByte returns the offset of the last nonzero byte, where a segment's data ends.
func lastByte(b []byte) int { return len(bytes.TrimRight(b, "\x00")) - 1 }

// must fails the test if err is not nil.
func must(t fixture.TB, err error) {
	t.Helper()
	fixture.Must(t, err)
}

const sector = 512 // the disk sector size that the log assumes

// TestDamageIsRefused damages a data directory in many ways, and checks that Open refuses it
// without changing it.
func TestDamageIsRefused(t *testing.T) {
	crashed, c := filled(t, false)
	clean, _ := filled(t, true)
	first := func(t *testing.T, d string) string { return glob(t, d, logName, "*.wal")[0] }
	last := func(t *testing.T, d string) string { return slices.Max(glob(t, d, logName, "*.wal")) }
	snap := func(t *testing.T, d, name string) string { return glob(t, d, snapsName, "*", name)[0] }
	for _, x := range []struct {
		name   string
		clean  bool
		words  string
		damage func(t *testing.T, dir string)
	}{
		{"a bit of a full segment", false, "damaged", func(t *testing.T, d string) { edit(t, first(t, d), flip(20000)) }},
		{"a bit in the last segment", false, "damaged", func(t *testing.T, d string) { edit(t, last(t, d), flip(1000)) }},
		{"a bit in the last entry", false, "damaged", func(t *testing.T, d string) {
			edit(t, last(t, d), func(b []byte) []byte { return flip(lastByte(b) - 100)(b) })
		}},
		{"the last segment's header", false, "header", func(t *testing.T, d string) { edit(t, last(t, d), flip(9)) }},
		{"the last segment truncated", false, "truncated", func(t *testing.T, d string) { edit(t, last(t, d), cut(5000)) }},
		{"a full segment truncated", false, "truncated", func(t *testing.T, d string) { edit(t, first(t, d), cut(9000)) }},
		{"the last segment empty", false, "truncated", func(t *testing.T, d string) { must(t, os.Truncate(last(t, d), 0)) }},
		{"the first segment missing", false, "no such file", func(t *testing.T, d string) { must(t, os.Remove(first(t, d))) }},
		{"the last segment missing", false, "no such file", func(t *testing.T, d string) { must(t, os.Remove(last(t, d))) }},
		{"the log missing", false, "no such file", func(t *testing.T, d string) { must(t, os.RemoveAll(filepath.Join(d, logName))) }},
		{"two segments exchanged", false, "belongs to another segment", func(t *testing.T, d string) {
			a, b := first(t, d), last(t, d)
			must(t, os.Rename(a, a+"x"))
			must(t, os.Rename(b, a))
			must(t, os.Rename(a+"x", b))
		}},
		{"something else in the log", false, "does not belong", func(t *testing.T, d string) {
			must(t, os.WriteFile(filepath.Join(d, logName, "notes"), nil, 0o600))
		}},
		{"a newer segment than is known", false, "older copy", func(t *testing.T, d string) {
			must(t, os.WriteFile(filepath.Join(d, logName, "00000000000000009000-00000000000000ff.wal"), []byte{1}, 0o600))
		}},
		{"the last entries as if never written, after a clean stop", true, "when lockfs was stopped", func(t *testing.T, d string) {
			edit(t, last(t, d), func(b []byte) []byte { clear(b[(lastByte(b)-3000)&^(sector-1):]); return b })
		}},
		{"the snapshot's bytes", false, "checksum", func(t *testing.T, d string) { edit(t, snap(t, d, snapState), flip(700)) }},
		{"the snapshot truncated", false, "bytes", func(t *testing.T, d string) { edit(t, snap(t, d, snapState), cut(10)) }},
		{"the snapshot's state missing", false, "no such file", func(t *testing.T, d string) { must(t, os.Remove(snap(t, d, snapState))) }},
		{"the snapshot's description missing", false, "no such file", func(t *testing.T, d string) { must(t, os.Remove(snap(t, d, snapMeta))) }},
		{"the snapshot's description garbled", false, "meta.json", func(t *testing.T, d string) { edit(t, snap(t, d, snapMeta), flip(3)) }},
		{"the snapshot gone", false, "snapshot is missing", func(t *testing.T, d string) { must(t, os.RemoveAll(filepath.Dir(snap(t, d, snapMeta)))) }},
		{"all snapshots gone", false, "no such file", func(t *testing.T, d string) { must(t, os.RemoveAll(filepath.Join(d, snapsName))) }},
		{"a newer snapshot that is damaged beside a good one", false, "damaged", func(t *testing.T, d string) {
			newer := filepath.Join(d, snapsName, "9-99999-1")
			copyDir(t, filepath.Dir(snap(t, d, snapMeta)), newer)
		}},
		{"lockfs.db missing", false, "lockfs.db is missing", func(t *testing.T, d string) { must(t, os.Remove(filepath.Join(d, storeName))) }},
		{"lockfs.db empty", false, "too short", func(t *testing.T, d string) { must(t, os.Truncate(filepath.Join(d, storeName), 0)) }},
		{"lockfs.db truncated", false, "truncated", func(t *testing.T, d string) { must(t, os.Truncate(filepath.Join(d, storeName), 4*4096)) }},
		{"lockfs.db garbled", false, "damaged", func(t *testing.T, d string) {
			edit(t, filepath.Join(d, storeName), func(b []byte) []byte { copy(b[100:], "garbage"); return flip(30)(b) })
		}},
		{"lockfs.db of a newer format", false, "knows formats up to", func(t *testing.T, d string) {
			putValue(t, d, "identity", "identity", storage.Identity{Format: state.NewestLevel + 1, Cluster: "x", Host: "y", Founded: true})
		}},
		{"lockfs.db with an older term", false, "older than the log", func(t *testing.T, d string) {
			setTerm(t, d, 1)
		}},
		{"a segment of another layout", false, "does not know", func(t *testing.T, d string) {
			var list types.PersistentState
			getValue(t, d, "log", "segments", &list)
			list.Segments[0].Codec++
			putValue(t, d, "log", "segments", list)
		}},
		{"others may write the directory", false, "chmod go-w", func(t *testing.T, d string) { must(t, os.Chmod(d, 0o777)) }},
		{"others may write lockfs.db", false, "chmod go-w", func(t *testing.T, d string) { must(t, os.Chmod(filepath.Join(d, storeName), 0o660)) }},
		{"others may read the log", false, "chmod go-rwx", func(t *testing.T, d string) { must(t, os.Chmod(filepath.Join(d, logName), 0o755)) }},
		{"a read-only log", false, "chmod u+rwX", func(t *testing.T, d string) { must(t, os.Chmod(last(t, d), 0o400)) }},
		{"another's file", false, "chown", func(t *testing.T, d string) {
			if os.Getuid() != 0 {
				t.Skip("needs root")
			}
			must(t, os.Chown(filepath.Join(d, storeName), 1234, 0))
		}},
		{"a link in place of a file", false, "neither a file", func(t *testing.T, d string) {
			must(t, os.Rename(last(t, d), filepath.Join(t.TempDir(), "x")))
			must(t, os.Symlink("/etc/passwd", filepath.Join(d, logName, "00000000000000000001-0000000000000000.wal.x")))
		}},
	} {
		t.Run(x.name, func(t *testing.T) {
			c := c
			c.Logger = quietly(t)
			c.Dir = filepath.Join(t.TempDir(), "data")
			from := crashed
			if x.clean {
				from = clean
			}
			copyDir(t, from, c.Dir)
			x.damage(t, c.Dir)
			refused(t, c, x.words)
		})
	}
}

// TestCrashLeftovers checks that Open cleans up what a crash can leave behind: unfinished and
// half-removed snapshots, segments being created or removed, and a torn batch.
func TestCrashLeftovers(t *testing.T) {
	dir, c := filled(t, false)
	name := filepath.Base(filepath.Dir(glob(t, dir, snapsName, "*", snapMeta)[0]))
	var term, index, ms uint64
	_, err := fmt.Sscanf(name, "%d-%d-%d", &term, &index, &ms)
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, snapsName, fmt.Sprintf("%d-%d-%d", term, index-50, ms)), 0o700))
	must(t, os.Mkdir(filepath.Join(dir, snapsName, "9-999999-5.tmp"), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, snapsName, "9-999999-5.tmp", snapState), []byte("half"), 0o600))
	// Raft creates this file to test that the directory is writable.
	must(t, os.WriteFile(filepath.Join(dir, snapsName, "permTest"), nil, 0o600))

	var list types.PersistentState
	getValue(t, dir, "log", "segments", &list)
	next := filepath.Join(dir, logName, fmt.Sprintf("%020d-%016x.wal", 700, list.NextSegmentID))
	must(t, os.WriteFile(next, make([]byte, 64<<10), 0o600))
	old := filepath.Join(dir, logName, "00000000000000000001-0000000000000000.wal")
	must(t, os.WriteFile(old, []byte("dropped"), 0o600))

	tail := slices.Max(glob(t, dir, logName, fmt.Sprintf("*-%016x.wal", list.NextSegmentID-1)))
	edit(t, tail, func(b []byte) []byte {
		at := (lastByte(b) + 8) &^ 7
		end := (at + sector) &^ (sector - 1)
		for i := at; i < end; i++ {
			b[i] = 'x'
		}
		// Start an entry of 4096 bytes,
		frame := []byte{1, 0, 0, 0, 0, 16, 0, 0, 'c', 'r', 'c', '!', 0, 16, 0, 0}
		// of which only the first sector reached the disk.
		copy(b[at:end], frame)
		return b
	})

	n, h := start(t, c)
	if h.now().Lookup(state.Root, "f299") == nil {
		t.Fatal("the last file is gone")
	}
	for _, gone := range []string{next, old} {
		if b, err := os.ReadFile(gone); err == nil && lastByte(b) >= 0 && !bytes.HasPrefix(b, []byte{0x0d, 0x6b}) {
			t.Errorf("%s is still there", gone)
		}
	}
	if left, _ := os.ReadDir(filepath.Join(dir, snapsName)); len(left) != 1 || left[0].Name() != name {
		t.Errorf("snapshots left: %v", left)
	}

	stop(t, n)
	n, _ = start(t, c)
	stop(t, n)
}

func TestForeignDirectoryIsRefused(t *testing.T) {
	c := testConfig(t, t.TempDir())
	must(t, os.Chmod(c.Dir, 0o700))
	must(t, os.WriteFile(filepath.Join(c.Dir, "thesis.tex"), []byte("…"), 0o600))
	refused(t, c, "not a lockfs data directory", "thesis.tex", "--data-dir")
}

func TestSecondDaemonIsRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	n, _ := start(t, testConfig(t, dir))
	_, err := Open(testConfig(t, dir))
	if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("pid %d", os.Getpid())) || !strings.Contains(err.Error(), "--data-dir") {
		t.Fatalf("second Open = %v, want an error that names the first daemon's PID and --data-dir", err)
	}
	t.Log(err)
	stop(t, n)
	n, _ = start(t, testConfig(t, dir))
	stop(t, n)
}

// TestHungDaemonIsRefused checks that Open fails with ErrInUse while a killed daemon is still stuck
// in the kernel. Such a daemon has released the lock file, but still has lockfs.db locked.
func TestHungDaemonIsRefused(t *testing.T) {
	dir, c := filled(t, true)
	c.Dir = dir
	store, err := os.Open(filepath.Join(dir, storeName))
	must(t, err)
	must(t, unix.Flock(int(store.Fd()), unix.LOCK_EX))
	if _, err := Open(c); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), "umount -f") {
		t.Errorf("Open = %v, want ErrInUse with advice to run umount -f", err)
	}
	must(t, store.Close()) // the hung daemon finally exits
	n, _ := start(t, c)
	stop(t, n)
}

func TestTakenPortIsRefused(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	dir, c := filled(t, true)
	c.Dir, c.Bind = dir, l.Addr().String()
	openFails(t, c, "lockfs: listen on "+c.Bind, "--bind")
	c.Bind = "192.0.2.1:1"
	openFails(t, c, "no such address")
	c.Bind = "0.0.0.0:0"
	openFails(t, c, "--advertise")
	c.Bind = "nonsense"
	openFails(t, c, "--bind")
	// A failed Open must not leave a new directory behind.
	c.Dir, c.Bind = filepath.Join(t.TempDir(), "fresh"), l.Addr().String()
	if _, err := Open(c); err == nil {
		t.Fatal("Open succeeded although the port is in use")
	}
	if _, err := os.Stat(c.Dir); err == nil {
		t.Error("a directory was left")
	}
}

// TestInterruptedDirectoryCreationResumes checks that a node starts after a crash at each step of
// creating its data directory.
func TestInterruptedDirectoryCreationResumes(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, dir string){
		"nothing": func(t *testing.T, dir string) {},
		"lock": func(t *testing.T, dir string) {
			must(t, os.WriteFile(filepath.Join(dir, "lock"), []byte("1\n"), 0o600))
		},
		"half a db": func(t *testing.T, dir string) {
			must(t, os.WriteFile(filepath.Join(dir, storeName+".tmp"), []byte("x"), 0o600))
		},
		"db": func(t *testing.T, dir string) {
			createData(t, dir, storage.Identity{Format: 1, Cluster: "c", Host: "h", Name: "n", Created: time.Now()})
		},
		"term": func(t *testing.T, dir string) {
			createData(t, dir, storage.Identity{Format: 1, Cluster: "c", Host: "h", Name: "n", Created: time.Now()})
			setTerm(t, dir, 1)
		},
		"entry": func(t *testing.T, dir string) {
			n, err := Open(testConfig(t, dir))
			must(t, err)
			_, trans := raft.NewInmemTransport("127.0.0.1:1")
			rc := raft.DefaultConfig()
			rc.LocalID = raft.ServerID(n.id())
			must(t, n.creator.writeFirstEntry(trans, rc))
			id := n.Identity()
			must(t, n.Close())
			id.Founded = false
			putValue(t, dir, "identity", "identity", id)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			must(t, os.Mkdir(dir, 0o700))
			prepare(t, dir)
			n, h := start(t, testConfig(t, dir))
			session(t, n, h, 1)
			if !n.Identity().Founded {
				t.Error("the identity is not marked as founded after the start")
			}
			stop(t, n)
		})
	}
}
