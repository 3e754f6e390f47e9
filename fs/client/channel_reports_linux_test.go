package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

const (
	validLease   = "lease left=3600000 ttl=3600000 draining=0\n"
	expiredLease = "lease left=0 ttl=3600000 draining=0\n"
)

// attachWithoutDaemon returns a directory whose channel has no reader and no writer.
func attachWithoutDaemon(t *testing.T) *attachment {
	c := &channel{hasOutput: make(chan struct{}, 1), locks: map[uint64]*channelLock{}}
	t.Cleanup(func() { deliver(c, "") })
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addAttachment("/"+t.Name(), 1, time.Time{})
}

func deliver(c *channel, report string) {
	now := boottime.Now()
	c.handleReport(report, now, now)
}

func mustHaveResult(t *testing.T, l *channelLock, want error) {
	t.Helper()
	if err := l.result(); !errors.Is(err, want) {
		t.Errorf("the result of request %d = %v, want %v", l.tag, err, want)
	}
}

func TestGrantWaitsForAValidLeaseAndItsLosses(t *testing.T) {
	a := attachWithoutDaemon(t)
	kept := a.request(channelRequest{name: "a"})
	lost := a.request(channelRequest{name: "b"})
	deliver(a.channel, expiredLease+"granted tag=1 token=5 size=0 valid=1\ngranted tag=2 token=6 size=0 valid=1\n")
	mustHaveResult(t, kept, errWaiting)

	const unknownLine = "news tag=9\n"
	deliver(a.channel, validLease+strings.Repeat(unknownLine, fullReportSize/len(unknownLine)))
	mustHaveResult(t, lost, errWaiting)

	deliver(a.channel, validLease+"lost tag=2\n")
	mustHaveResult(t, kept, nil)
	mustHaveResult(t, lost, ErrLost)
}

func TestReasonMayFollowALoss(t *testing.T) {
	a := attachWithoutDaemon(t)
	l := a.request(channelRequest{name: "a"})
	deliver(a.channel, validLease+"granted tag=1 token=5 size=0 valid=1\n")
	deliver(a.channel, validLease+"lost tag=1\n")
	deliver(a.channel, validLease+`lost tag=1 reason=its\040TTL\040expired`+"\n")
	if err := l.Err(); !errors.Is(err, ErrLost) || !strings.HasSuffix(err.Error(), ": its TTL expired") {
		t.Errorf("Err() = %v, want a loss with its reason", err)
	}
}

// Otherwise a restarted daemon could pass the lock on before its holder has stopped.
func TestDeadMountStaysInUseUntilItsLocksAreUnlocked(t *testing.T) {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_NONBLOCK|unix.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pipe[0])
	isOpen := func() bool {
		_, err := unix.FcntlInt(uintptr(pipe[1]), unix.F_GETFD, 0)
		return err == nil
	}

	faketime.Test(t, func(t *testing.T) {
		a := attachWithoutDaemon(t)
		go a.channel.writeRequests(requestFiles{requests: pipe[1], alias: -1})
		l := a.request(channelRequest{name: "a"})
		deliver(a.channel, validLease+"granted tag=1 token=5 size=0 valid=1\n")
		deliver(a.channel, "")
		synctest.Wait()
		if err := l.Err(); !errors.Is(err, ErrLost) || !isOpen() {
			t.Errorf("after the channel's end, Err() = %v and open = %v; want a loss and true", err, isOpen())
		}
		l.Unlock() // the test fails unless the writer returns
	})
}

// Otherwise a request for the directory would pause the key for longer than it can wait.
func TestDaemonHearsOfAShortTimeout(t *testing.T) {
	for timeout, want := range map[time.Duration]bool{2 * time.Second: true, time.Minute: false} {
		a := attachWithoutDaemon(t)
		d := &keyDirectory{path: a.path}
		d.isPrepared.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		cancel()
		_, _ = d.lock(ctx, "k", keyRequest{}) // it withdraws its request, because ctx is canceled

		request := string(a.channel.output)
		if got := strings.Contains(request, ",wait="); got != want || !strings.HasPrefix(request, "lock ") {
			t.Errorf("with a timeout of %v, the request is %q; want wait= in it: %v", timeout, request, want)
		}
	}
}
