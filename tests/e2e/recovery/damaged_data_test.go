package recovery

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// readTree returns the names, modes, times and contents of everything below dir, as one string.
func readTree(t *testing.T, dir string) string {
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

// firstMatch joins parts into a glob pattern and returns the first matching path in sorted order.
func firstMatch(t *testing.T, parts ...string) string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(parts...))
	if err != nil || len(list) == 0 {
		t.Fatalf("no file matches %v (error: %v)", parts, err)
	}
	slices.Sort(list)
	return list[0]
}

// editFile reads a file, passes its contents to the given function, and writes back the result.
func editFile(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, change(b), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedData starts daemons on damaged data directories. Each refuses to start, says what is
// damaged and what to do, and changes nothing. The tests in package cluster cover every kind of
// damage; this one checks the binary's messages and exit codes.
func TestDamagedData(t *testing.T) {
	t.Parallel()
	original := prepareDaemon(t)
	original.Start()
	a := actor.Start(t, original.LockMount)
	a.MustReturn("ok", "open f rdwr,creat a")
	for i := range 80 { // 20 MiB: several segments of the log, and a snapshot
		a.MustReturn("ok", fmt.Sprintf("fill f 0 x %d", 262000+i), "fsync f")
	}
	data := filepath.Join(original.Dir, "data")
	harness.WaitUntil(t, margin, "a snapshot exists", func() (string, bool) {
		list, err := filepath.Glob(filepath.Join(data, "snapshots", "*[0-9]", "state.bin"))
		return fmt.Sprint(list, err), len(list) > 0
	})
	a.MustReturn("ok", "close f")

	// Shut down cleanly. A kill could leave behind a log segment that the snapshot has superseded,
	// and damage to such a segment is not an error.
	original.Terminate()
	original.WaitExit(margin)

	middle := func(b []byte) []byte { b[bytes.LastIndexByte(b, 'x')/2] ^= 0x40; return b }
	for _, x := range []struct {
		name   string
		damage func(t *testing.T, dir string)
		word   string
	}{
		{"a bit of the log", func(t *testing.T, dir string) { editFile(t, firstMatch(t, dir, "log", "*.wal"), middle) }, "log/"},
		{"a log cut short", func(t *testing.T, dir string) {
			editFile(t, firstMatch(t, dir, "log", "*.wal"), func(b []byte) []byte { return b[:bytes.LastIndexByte(b, 'x')/2] })
		}, "log/"},
		{"a segment that is missing", func(t *testing.T, dir string) {
			if err := os.Remove(firstMatch(t, dir, "log", "*.wal")); err != nil {
				t.Fatal(err)
			}
		}, "log"},
		{"a bit of the snapshot", func(t *testing.T, dir string) {
			editFile(t, firstMatch(t, dir, "snapshots", "*[0-9]", "state.bin"), middle)
		}, "snapshots/"},
		{"a snapshot cut short", func(t *testing.T, dir string) {
			editFile(t, firstMatch(t, dir, "snapshots", "*[0-9]", "state.bin"), func(b []byte) []byte { return b[:len(b)-10] })
		}, "snapshots/"},
		{"a snapshot that is missing", func(t *testing.T, dir string) {
			if err := os.RemoveAll(filepath.Dir(firstMatch(t, dir, "snapshots", "*[0-9]", "state.bin"))); err != nil {
				t.Fatal(err)
			}
		}, "snapshot"},
		{"a bit of the stable store", func(t *testing.T, dir string) {
			// Replace every occurrence, because obsolete pages contain the key too.
			editFile(t, filepath.Join(dir, "lockfs.db"), func(b []byte) []byte {
				return bytes.ReplaceAll(b, []byte(`"cluster"`), []byte(`"clusteR"`))
			})
		}, "lockfs.db"},
		{"a stable store cut short", func(t *testing.T, dir string) {
			editFile(t, filepath.Join(dir, "lockfs.db"), func(b []byte) []byte { return b[:5000] })
		}, "lockfs.db"},
	} {
		t.Run(x.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if out, err := exec.Command("cp", "-a", data, dir).CombinedOutput(); err != nil {
				t.Fatalf("copying the data directory: %v: %s", err, out)
			}

			x.damage(t, dir)
			before := readTree(t, dir)
			d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Data: dir})
			mustRefuseStart(t, d, 74, x.word, "nothing was changed", "restore", dir)
			if readTree(t, dir) != before {
				t.Error("the data directory was changed")
			}
			if r := d.RunScript(t, `grep -c " $T/.* - fuse" /proc/self/mountinfo`, 0); r.Out != "0\n" {
				t.Error("the daemon left a mount")
			}
		})
	}

	original.Start() // the undamaged original still works
	if a.Call("size a") != "262079" {
		t.Error("the undamaged data directory has lost its value")
	}
}
