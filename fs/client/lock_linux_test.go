package client_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// onViews runs a test three times, each time in a fresh directory: in the lock view, in the posix
// view and in a bind mount.
func onViews(t *testing.T, test func(t *testing.T, dir string)) {
	for _, point := range []string{lockView, posixView, boundPart} {
		t.Run(strings.TrimPrefix(point, "/"), func(t *testing.T) {
			dir, err := os.MkdirTemp(point, "test")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { os.RemoveAll(dir) })
			test(t, dir)
			fixture.NoLeaks(t)
		})
	}
}

func mustLock(t *testing.T, path string, mode client.Mode) *client.HeldLock {
	t.Helper()
	l, err := client.Lock(t.Context(), path, mode)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func mustUnlock(t *testing.T, l *client.HeldLock) {
	t.Helper()
	l.Unlock()
	must(t, l.Err(), nil)
}

// mustReceive fails the test unless a receive from the channel completes within a minute.
func mustReceive(t *testing.T, c <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(time.Minute):
		t.Fatalf("timed out after a minute waiting for: %s", what)
	}
}

// waitUntil polls a condition, and fails the test if it does not hold within a minute.
func waitUntil(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out after a minute waiting for: %s", what)
		}
	}
}

// listing returns the entries of .lockfs/held or .lockfs/waiting for a file.
func listing(t *testing.T, kind, file string) []string {
	t.Helper()
	point, rel, _ := strings.Cut(strings.TrimPrefix(file, "/"), "/")
	if "/"+point == boundPart {
		rel = "part/" + rel
	}
	names, err := filepath.Glob(filepath.Join(lockView, ".lockfs", kind, rel, "*@*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestModeNumbersMatchTheDaemon(t *testing.T) {
	for m := queue.None; m <= queue.EX; m++ {
		if client.Mode(m).String() != m.String() && m != queue.None {
			t.Errorf("name of mode %d = %v, want the daemon's name %v", m, client.Mode(m), m)
		}
	}
}

func TestLockExcludes(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		l := mustLock(t, file, client.EX)
		if l.Mode() != client.EX || l.Path() != file || l.Token() == 0 || !l.Valid() || l.Err() != nil {
			t.Errorf("got %v on %s with token %d, valid %t, error %v; want a valid EX lock with a token", l.Mode(), l.Path(), l.Token(), l.Valid(), l.Err())
		}
		_, err := client.TryLock(file, client.PR)
		must(t, err, client.ErrBusy)
		must(t, err, unix.EAGAIN)

		granted := make(chan *client.HeldLock)
		go func() {
			l, err := client.Lock(t.Context(), file, client.EX)
			if err != nil {
				t.Error(err)
			}
			granted <- l
		}()
		mustReceive(t, l.Blocked(), "a request waits")
		first := l.Token()
		mustUnlock(t, l)
		mustUnlock(t, l)
		must(t, l.SetValue(nil), client.ErrUnlocked)
		if l = <-granted; l.Token() <= first {
			t.Errorf("second holder's token = %d, want more than %d", l.Token(), first)
		}
		mustUnlock(t, l)
		for _, mode := range []client.Mode{client.NL, client.CR, client.CW, client.PR, client.PW} {
			mustUnlock(t, mustLock(t, file, mode))
		}
	})
}

func TestContextCancelsWaitingLock(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		l := mustLock(t, file, client.EX)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			_, err := client.Lock(ctx, file, client.EX)
			done <- err
		}()
		waitUntil(t, "the request is listed", func() bool { return len(listing(t, "waiting", file)) == 1 })
		cancel()
		must(t, <-done, context.Canceled)
		waitUntil(t, "the request is withdrawn", func() bool { return len(listing(t, "waiting", file)) == 0 })
		_, err := client.Lock(ctx, file, client.EX)
		must(t, err, context.Canceled)
		ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err = client.Lock(ctx, file, client.PR)
		must(t, err, context.DeadlineExceeded)
		mustUnlock(t, l)
		l, err = client.TryLock(file, client.EX)
		must(t, err, nil)
		mustUnlock(t, l)
	})
}

func TestRevokedLockIsLost(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		l := mustLock(t, file, client.EX)
		lost := l.Lost()
		waitUntil(t, "the lock is listed", func() bool { return len(listing(t, "held", file)) == 1 })
		if err := os.Remove(listing(t, "held", file)[0]); err != nil {
			t.Fatal(err)
		}
		mustReceive(t, lost, "the lock is lost")
		must(t, l.Err(), client.ErrLost)
		if l.Err().Error() == client.ErrLost.Error() {
			t.Errorf("Err() = %v, want it to include the reason", l.Err())
		}
		must(t, l.SetValue([]byte("late")), client.ErrLost)
		must(t, l.Convert(t.Context(), client.PR), client.ErrLost)
		l.Unlock()
		must(t, l.Err(), client.ErrLost)
		l = mustLock(t, file, client.EX)
		if l.Valid() {
			t.Error("the value is valid after the loss of EX")
		}
		must(t, l.SetValue([]byte("new")), nil)
		if v, err := l.Value(); string(v) != "new" || err != nil || !l.Valid() {
			t.Errorf("Value() = %q, %v with Valid() = %t; want the valid value \"new\"", v, err, l.Valid())
		}
		mustUnlock(t, l)
	})
}

func TestLossDuringAnotherEventKeepsItsReason(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		l := mustLock(t, file, client.EX)
		defer l.Unlock()
		waitUntil(t, "the lock is listed", func() bool { return len(listing(t, "held", file)) == 1 })
		must(t, os.Remove(listing(t, "held", file)[0]), nil)
		client.TakeNotices(l)
		if err := l.Err(); !errors.Is(err, client.ErrLost) || err.Error() == client.ErrLost.Error() {
			t.Errorf("got %v, want a loss with its reason", err)
		}
	})
}

func TestLossIsReportedWhileNoticesAreStalled(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		stalledFile, otherFile := filepath.Join(dir, "a"), filepath.Join(dir, "b")
		stalled, other := mustLock(t, stalledFile, client.EX), mustLock(t, otherFile, client.EX)
		defer stalled.Unlock()
		defer other.Unlock()
		defer client.StallNotices(stalled)()
		stalled.Blocked()
		other.Lost()

		ctx, cancel := context.WithCancel(t.Context())
		withdrawn := make(chan error)
		go func() {
			_, err := client.Lock(ctx, stalledFile, client.EX, ioc.NoDlckWt)
			withdrawn <- err
		}()
		waitUntil(t, "the request is listed", func() bool { return len(listing(t, "waiting", stalledFile)) == 1 })
		cancel()
		must(t, <-withdrawn, context.Canceled)

		for _, l := range []*client.HeldLock{other, stalled} {
			waitUntil(t, "the lock is listed", func() bool { return len(listing(t, "held", l.Path())) == 1 })
			must(t, os.Remove(listing(t, "held", l.Path())[0]), nil)
			waitUntil(t, "the loss of "+l.Path()+" is reported", func() bool {
				select {
				case <-l.Lost():
					return true
				default:
					return false
				}
			})
		}
	})
}

func TestConvert(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		a, b := mustLock(t, file, client.EX), (*client.HeldLock)(nil)
		must(t, a.Convert(t.Context(), client.PR), nil)
		b = mustLock(t, file, client.PR)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		must(t, a.Convert(ctx, client.EX), context.DeadlineExceeded)
		if a.Mode() != client.PR || a.Err() != nil {
			t.Errorf("after a canceled conversion: mode %v, error %v; want PR and no error", a.Mode(), a.Err())
		}
		must(t, a.Convert(t.Context(), client.EX, ioc.NoQueue), client.ErrBusy)
		done := make(chan error)
		go func() { done <- a.Convert(t.Context(), client.EX) }()
		mustReceive(t, b.Blocked(), "the conversion waits")
		mustUnlock(t, b)
		must(t, <-done, nil)
		if a.Mode() != client.EX {
			t.Errorf("mode after the conversion = %v, want EX", a.Mode())
		}
		mustUnlock(t, a)
	})
}

func TestUnlockCancelsWaitingConversion(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "a")
		a, b := mustLock(t, file, client.PR), mustLock(t, file, client.PR)
		done := make(chan error)
		go func() { done <- a.Convert(context.Background(), client.EX) }()
		mustReceive(t, b.Blocked(), "the conversion waits")
		mustUnlock(t, a)
		must(t, <-done, context.Canceled)
		mustUnlock(t, b)
	})
}

func TestLockOnDirectoryUsesItsLockFile(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		l := mustLock(t, dir, client.EX)
		if filepath.Base(l.Path()) != ".lock" {
			t.Errorf("Path() = %s, want the directory's .lock file", l.Path())
		}
		mustUnlock(t, l)
	})
}

func TestNothingIsCreatedOutsideAMount(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "."} {
		_, err := client.Lock(t.Context(), filepath.Join(dir, name), client.EX)
		must(t, err, client.ErrNotMounted)
	}
	_, err := client.LockSlot(t.Context(), filepath.Join(dir, "slots"), 2)
	must(t, err, client.ErrNotMounted)
	if entries, err := os.ReadDir(dir); len(entries) != 0 || err != nil {
		t.Errorf("directory entries = %v, %v; want none", entries, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = client.Lock(t.Context(), filepath.Join(dir, "file"), client.EX)
	must(t, err, client.ErrNotMounted)
}

func TestWaiterLocksReplacementOfRemovedFile(t *testing.T) {
	file := filepath.Join(posixView, "removed")
	l := mustLock(t, file, client.EX)
	granted := make(chan *client.HeldLock)
	go func() {
		l, err := client.Lock(t.Context(), file, client.EX)
		if err != nil {
			t.Error(err)
		}
		granted <- l
	}()
	mustReceive(t, l.Blocked(), "a request waits")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	other := mustLock(t, file, client.EX) // locks the new file
	mustUnlock(t, l)
	mustReceive(t, other.Blocked(), "the request waits for the new file")
	mustUnlock(t, other)
	mustUnlock(t, <-granted)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
}

func TestInherited(t *testing.T) {
	file := filepath.Join(lockView, "inherited")
	l := mustLock(t, file, client.EX)
	fd, err := unix.Dup(l.FD())
	if err != nil {
		t.Fatal(err)
	}
	same, err := client.Inherited(fd)
	if err != nil || same.Token() != l.Token() || same.Mode() != client.EX || same.Path() != file {
		t.Fatalf("Inherited = %+v, %v; want the same token, mode and path as the original lock", same, err)
	}
	mustUnlock(t, l)
	_, err = client.TryLock(file, client.EX)
	must(t, err, client.ErrBusy)
	mustUnlock(t, same)
	l, err = client.TryLock(file, client.EX)
	must(t, err, nil)
	mustUnlock(t, l)
}

// An ordinary user can create and lock a file in a directory that they may write and search, but
// not read.
func TestLockInDirectoryWithoutReadPermission(t *testing.T) {
	const user = "LOCKFS_CLIENT_TEST_USER"
	dir := filepath.Join(lockView, "drop")
	if os.Getenv(user) != "" {
		mustUnlock(t, mustLock(t, filepath.Join(dir, "new"), client.EX))
		_, err := client.TryLock(filepath.Join(lockView, "of-root"), client.EX)
		must(t, err, unix.EACCES)
		return
	}
	fixture.NeedRoot(t)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o733); err != nil {
		t.Fatal(err)
	}
	mustUnlock(t, mustLock(t, filepath.Join(lockView, "of-root"), client.EX))
	// Other users may be unable to access the test binary's directory, so copy the binary.
	binary := filepath.Join(t.TempDir(), "test")
	if out, err := exec.Command("sh", "-c", `cp "$0" "$1" && chmod 755 "$1" "${1%/*}" "${1%/*/*}"`, os.Args[0], binary).CombinedOutput(); err != nil {
		t.Fatalf("copying the test binary: %v\n%s", err, out)
	}
	cmd := exec.Command(binary, "-test.run=^"+t.Name()+"$")
	cmd.Dir, cmd.Env = "/", append(os.Environ(), user+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("running the test as an ordinary user: %v\n%s", err, out)
	}
}
