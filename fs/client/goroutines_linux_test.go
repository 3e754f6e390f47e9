package client_test

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
)

// copyDescriptors duplicates all of this process's descriptors for a file, as starting a child
// process would.
func copyDescriptors(t *testing.T, file string) {
	t.Helper()
	links, err := filepath.Glob("/proc/self/fd/*")
	must(t, err, nil)
	copies := 0
	for _, link := range links {
		if target, _ := os.Readlink(link); target == file {
			fd, _ := strconv.Atoi(filepath.Base(link))
			other, err := unix.Dup(fd)
			must(t, err, nil)
			defer func() { t.Cleanup(func() { unix.Close(other) }) }()
			copies++
		}
	}
	if copies == 0 {
		t.Fatalf("%s is not open", file)
	}
}

func TestUnlockDoesNotWaitForCopiesOfTheDescriptor(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		t.Run("copies", func(t *testing.T) {
			file := filepath.Join(dir, "a")
			l := mustLock(t, file, client.EX)
			copyDescriptors(t, file)
			mustUnlock(t, l)
			must(t, tryAndUnlock(file, client.EX), nil)

			l = mustLock(t, file, client.EX)
			shared, err := unix.Dup(l.FD())
			must(t, err, nil)
			defer unix.Close(shared)
			mustUnlock(t, l)
			must(t, tryAndUnlock(file, client.EX), client.ErrBusy)
		})
	})
}

// tryElsewhere makes a non-blocking request from another goroutine, and releases the lock if it is
// granted.
func tryElsewhere(ctx context.Context, path string, mode client.Mode) error {
	result := make(chan error)
	go func() {
		l, err := client.Lock(ctx, path, mode, ioc.NoQueue)
		if err == nil {
			l.Unlock()
		}
		result <- err
	}()
	return <-result
}

func TestGoroutinesExcludeEachOtherThroughADirectory(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "f")
		must(t, os.WriteFile(file, nil, 0o644), nil)
		for _, c := range []struct {
			held   string
			mode   client.Mode
			asked  string
			wanted client.Mode
			err    error
		}{
			{dir, client.EX, file, client.PR, client.ErrBusy},
			{dir, client.PR, file, client.EX, client.ErrBusy},
			{file, client.EX, dir, client.PR, client.ErrBusy},
			{dir, client.PR, file, client.PR, nil},
		} {
			ctx, l := mustEnter(t.Context(), t, c.held, c.mode)
			must(t, tryElsewhere(t.Context(), c.asked, c.wanted), c.err)
			must(t, tryElsewhere(ctx, c.asked, c.wanted), nil)
			must(t, tryAndUnlock(c.asked, c.wanted), nil)
			l.Unlock()
		}

		l, granted := mustLock(t, dir, client.EX), make(chan struct{})
		go func() {
			defer close(granted)
			k, err := client.Lock(t.Context(), file, client.EX)
			if must(t, err, nil); err == nil {
				k.Unlock()
			}
		}()
		mustReceive(t, l.Blocked(), "the other goroutine waits")
		mustUnlock(t, l)
		mustReceive(t, granted, "the other goroutine gets the lock")
	})
}

func TestContextCancelsUninterruptibleCalls(t *testing.T) {
	dir, err := os.MkdirTemp(lockView, "test")
	must(t, err, nil)
	status, err := os.ReadFile(lockView + "/.lockfs/status")
	must(t, err, nil)
	daemon, err := strconv.Atoi(string(regexp.MustCompile(`(?m)^pid\W+(\d+)`).FindSubmatch(status)[1]))
	must(t, err, nil)
	must(t, unix.Kill(daemon, unix.SIGSTOP), nil)
	defer func() { must(t, unix.Kill(daemon, unix.SIGCONT), nil) }()
	waitUntil(t, "the daemon is stopped", func() bool {
		threads, _ := filepath.Glob("/proc/" + strconv.Itoa(daemon) + "/task/*/status")
		for _, thread := range threads {
			// A thread that emits an inotify event may be blocked in the kernel (state D), waiting
			// for the daemon itself.
			if text, _ := os.ReadFile(thread); !regexp.MustCompile(`State:\s+[TD]`).Match(text) {
				return false
			}
		}
		return true
	})
	for _, call := range []func(context.Context) (*client.HeldLock, error){
		func(ctx context.Context) (*client.HeldLock, error) { return client.Lock(ctx, dir+"/new", client.EX) },
		func(ctx context.Context) (*client.HeldLock, error) { return client.LockSlot(ctx, dir+"/slots", 2) },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		_, err := call(ctx)
		cancel()
		must(t, err, context.DeadlineExceeded)
	}
}

func TestObserveReportsNoLeaderBeforeFirstAndAfterExit(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		file := filepath.Join(dir, "leader")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		observe := func() (expect func(string), stop func()) {
			next, stop := iter.Pull2(client.Observe(ctx, file))
			return func(want string) {
				t.Helper()
				if got, err, _ := next(); err != nil || string(got) != want {
					t.Fatalf("the leader is %q, %v; want %q", got, err, want)
				}
			}, stop
		}
		expect, stop := observe()
		defer stop()
		for _, name := range []string{"first", "after the file was removed"} {
			expect("")
			l, err := client.Campaign(ctx, file, []byte(name))
			must(t, err, nil)
			expect(name)
			mustUnlock(t, l)
			must(t, os.Remove(file), nil)
		}

		ended := mustLock(t, file, client.EX) // leaves its value behind, like a leader that exits
		must(t, ended.SetValue([]byte("ended")), nil)
		mustUnlock(t, ended)
		expect, stopLate := observe()
		defer stopLate()
		expect("")
	})
}
