package feed

import (
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// These tests run on a fake clock, so they can measure time exactly. Package fs tests feeds with
// real lock requests.

var key = Key{UID: 7, ID: 1}

// fakeRequest is a Request whose status the test sets.
type fakeRequest struct{ status Status }

func (r *fakeRequest) FeedStatus() Status { return r.status }

func runWithFeed(t *testing.T, ttl time.Duration, test func(t *testing.T, f *Feed)) {
	faketime.Test(t, func(t *testing.T) {
		host, _, stop, err := lockdtest.Start(lockd.Config{
			SessionTTL: ttl,
			Logger:     slog.New(slog.DiscardHandler),
			Now:        func() int64 { return time.Now().UnixNano() },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		table := &Table{Host: host}
		f, errno := table.Open(key)
		if errno != 0 {
			t.Fatal(errno)
		}
		test(t, f)
	})
}

// readChanges reads a feed once, and returns the lines after the lease.
func readChanges(t *testing.T, f *Feed, c *lockd.Call, size int) []string {
	t.Helper()
	buf := make([]byte, size)
	n, errno := f.Read(c, 0, buf)
	if errno != 0 || n > size {
		t.Fatalf("Read = %d, %v; want at most %d bytes", n, errno, size)
	}
	text := string(buf[:n])
	if !strings.HasPrefix(text, "lease left=") || !strings.HasSuffix(text, "\n") {
		t.Fatalf("Read returned %q, want the lease and whole lines", text)
	}
	if got, want := HasSuccess(buf[:n]), strings.Contains(text, "token="); got != want {
		t.Errorf("HasSuccess(%q) = %v, want %v", text, got, want)
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")[1:]
}

func TestLongestLinesAreNeitherCutNorLost(t *testing.T) {
	runWithFeed(t, time.Hour, func(t *testing.T, f *Feed) {
		longest := &fakeRequest{Status{Outcome: Granted, Token: math.MaxUint64, ValueSize: math.MaxInt}}
		var topics []*Topic
		var want []string
		for i := range uint64(10) {
			tag := math.MaxUint64 - i
			topics = append(topics, f.Join(tag, longest))
			want = append(want, fmt.Sprintf("granted tag=%d token=18446744073709551615 size=%d valid=0", tag, math.MaxInt))
		}

		for size := MinReadSize; size < 3*MinReadSize; size++ {
			for _, m := range topics {
				m.NoteChange()
			}
			if _, errno := f.Read(new(lockd.Call), 0, make([]byte, MinReadSize-1)); errno != syscall.EINVAL {
				t.Fatalf("Read with a buffer that is too small = %v, want EINVAL", errno)
			}
			var got []string
			for lines := []string{""}; len(lines) > 0; got = append(got, lines...) {
				lines = readChanges(t, f, new(lockd.Call), size)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("with a buffer of %d bytes, the lines = %q, want %q", size, got, want)
			}
		}
	})
}

func TestEachChangedTopicIsReportedOnceWithItsLatestStatus(t *testing.T) {
	runWithFeed(t, time.Minute, func(t *testing.T, f *Feed) {
		first := &fakeRequest{Status{Outcome: Granted}}
		second := &fakeRequest{Status{Outcome: Failed, Errno: syscall.EPERM}}
		firstTopic := f.Join(1, first)
		firstTopic.NoteChange()
		f.Join(2, second).NoteChange()
		f.Join(3, &fakeRequest{Status{Outcome: Waiting}}).NoteChange()
		closed := f.Join(4, second)
		closed.NoteChange()
		closed.Leave()
		first.status = Status{Outcome: Lost}
		firstTopic.NoteChange()

		got := readChanges(t, f, new(lockd.Call), 4096)
		if want := []string{"lost tag=1", "failed tag=2 errno=1"}; !slices.Equal(got, want) {
			t.Errorf("lines = %q, want %q", got, want)
		}
	})
}

func TestReadEndsAtAChangeAnInterruptOrItsTimeLimit(t *testing.T) {
	const soon = 10 * time.Millisecond
	for name, test := range map[string]struct {
		ttl                      time.Duration
		isChanged, isInterrupted bool
		want                     time.Duration
	}{
		"change":    {ttl: time.Minute, isChanged: true, want: soon},
		"interrupt": {ttl: time.Minute, isInterrupted: true, want: soon},
		"long TTL":  {ttl: time.Minute, want: 250 * time.Millisecond},
		"short TTL": {ttl: 2 * time.Second, want: 50 * time.Millisecond},
	} {
		runWithFeed(t, test.ttl, func(t *testing.T, f *Feed) {
			// A change that has been read already must not end the next read.
			topic := f.Join(1, &fakeRequest{Status{Outcome: Lost}})
			topic.NoteChange()
			readChanges(t, f, new(lockd.Call), MinReadSize)

			cancel := make(chan struct{})
			if test.isChanged {
				time.AfterFunc(soon, topic.NoteChange)
			}
			if test.isInterrupted {
				time.AfterFunc(soon, func() { close(cancel) })
			}
			var steps []string
			c := &lockd.Call{
				Cancel: cancel,
				Park:   func() { steps = append(steps, "park") },
				Idle:   func(isIdle bool) { steps = append(steps, fmt.Sprint("idle=", isIdle)) },
			}

			start := time.Now()
			lines := readChanges(t, f, c, MinReadSize)
			if took := time.Since(start); took != test.want || (len(lines) > 0) != test.isChanged {
				t.Errorf("%s: the read returned %q after %v, want it to take %v", name, lines, took, test.want)
			}
			// A reload may replay the read only while it is idle, and holds it at the second Park.
			if want := []string{"idle=true", "park", "idle=false", "park"}; !slices.Equal(steps, want) {
				t.Errorf("%s: calls to the mount = %q, want %q", name, steps, want)
			}
		})
	}
}

func TestReloadDoesNotAddATopicToALaterFeedWithTheSameID(t *testing.T) {
	runWithFeed(t, time.Minute, func(t *testing.T, f *Feed) {
		topic := f.Join(5, new(fakeRequest))
		if id, tag := topic.Export(); id != key.ID || tag != 5 {
			t.Errorf("Export = %d, %d; want %d, 5", id, tag, key.ID)
		}

		f.Release()
		if _, errno := f.table.Open(key); errno != 0 {
			t.Fatalf("Open after Release = %v, want success", errno)
		}
		if id, _ := topic.Export(); id != 0 {
			t.Errorf("Export = feed %d after the topic's feed was closed, want 0", id)
		}
	})
}

func TestOnlyTheFirstReadOfALimitedUserReturnsEarly(t *testing.T) {
	runWithFeed(t, time.Minute, func(t *testing.T, f *Feed) {
		f.waitLimit = &quota.Limit{Total: 100, PerUser: 5}
		for i, want := range []time.Duration{0, maxReadTime} {
			began := time.Now()
			readChanges(t, f, &lockd.Call{}, MinReadSize)
			if got := time.Since(began); got != want {
				t.Errorf("read %d took %v, want %v", i+1, got, want)
			}
		}
	})
}
