package members

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// These tests cover which questions are asked, and how long a read waits. Package lockd tests the
// results, with real hosts.

const roundTrip = 10 * time.Millisecond

type rig struct {
	*testing.T
	cache *Cache
	files []File

	mu            sync.Mutex
	queries       int
	filesAsked    int
	silentSession uint64
}

// onHosts runs a test with the given number of hosts, each of which has written 100 files.
func onHosts(t *testing.T, hosts uint64, test func(r *rig)) {
	faketime.Test(t, func(t *testing.T) {
		stopped := make(chan struct{})
		defer close(stopped)
		r := &rig{T: t}
		r.cache = New(Config{Ask: r.ask, Now: func() int64 { return time.Now().UnixNano() }, Logger: slog.New(slog.DiscardHandler), Stopped: stopped})
		for i := range hosts * 100 {
			r.files = append(r.files, File{Node: &state.Node{Ino: 2 + i, Contents: &state.Contents{Generation: 1}}, Session: 1 + i%hosts})
		}
		test(r)
	})
}

func (r *rig) ask(ctx context.Context, _ string, q Query) (writers []Writer, err error) {
	r.mu.Lock()
	r.queries++
	r.filesAsked += len(q.Inos)
	isSilent := q.Session == r.silentSession
	r.mu.Unlock()
	if isSilent {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	time.Sleep(roundTrip)
	for _, ino := range q.Inos {
		writers = append(writers, Writer{Token: ino, FirstCommit: 1})
	}
	return writers, nil
}

// request returns a read as of the given log entry, by a host that has watched since the first one.
func (r *rig) request(index uint64) Request {
	s := state.New()
	if _, err := s.Apply(index, state.EncodeEntry([]*statepb.Command{statetest.RaiseLevel(state.NewestLevel)})); err != nil {
		r.Error(err)
	}
	return Request{View: s.View(), Files: r.files, WatchedSince: 1}
}

// An outcome is what one read has found, and what that has cost.
type outcome struct {
	writers, queries, filesAsked int
	time                         time.Duration
}

func (r *rig) mustRead(request Request, want outcome) {
	r.Helper()
	start := time.Now()
	var got outcome
	for _, w := range r.cache.Find(request) {
		if w.Token != 0 {
			got.writers++
		}
	}
	got.time = time.Since(start)

	r.mu.Lock()
	defer r.mu.Unlock()
	got.queries, got.filesAsked = r.queries, r.filesAsked
	r.queries, r.filesAsked = 0, 0
	if got != want {
		r.Fatalf("the read has the outcome %+v, want %+v", got, want)
	}
}

func TestEachHostIsAskedOnceAndInParallel(t *testing.T) {
	onHosts(t, 50, func(r *rig) {
		r.mustRead(r.request(1), outcome{writers: 5000, queries: 50, filesAsked: 5000, time: roundTrip})
		r.mustRead(r.request(2), outcome{writers: 5000})
	})
}

func TestOnlyChangedFilesAreAskedAboutAgain(t *testing.T) {
	everything := outcome{writers: 200, queries: 2, filesAsked: 200, time: roundTrip}
	oneFile := outcome{writers: 200, queries: 1, filesAsked: 1, time: roundTrip}
	nothing := outcome{writers: 200}
	for name, test := range map[string]struct {
		change state.Change
		want   outcome
	}{
		"release":          {state.Change{Kind: state.NoticeRelayed, Event: state.EventReleased, Mode: queue.EX}, oneFile},
		"loss":             {state.Change{Kind: state.NoticeRelayed, Event: state.EventLost, Mode: queue.PW}, oneFile},
		"conversion to PR": {state.Change{Kind: state.NoticeRelayed, Event: state.EventConverted, Mode: queue.PR}, oneFile},
		"conversion to PW": {state.Change{Kind: state.NoticeRelayed, Event: state.EventConverted, Mode: queue.PW}, nothing},
		"release of CR":    {state.Change{Kind: state.NoticeRelayed, Event: state.EventReleased, Mode: queue.CR}, nothing},
		"overflow":         {state.Change{Kind: state.NoticeRelayed, Event: state.EventOverflow}, everything},
		"moved file":       {state.Change{Kind: state.NodeMoved}, oneFile},
		"moved directory":  {state.Change{Kind: state.NodeMoved, Dir: true}, everything},
	} {
		t.Run(name, func(t *testing.T) {
			onHosts(t, 2, func(r *rig) {
				r.mustRead(r.request(1), everything)
				test.change.Ino = r.files[0].Node.Ino
				test.change.Index = 2
				r.cache.NoteChange(&test.change)
				r.mustRead(r.request(2), test.want)
				r.mustRead(r.request(2), nothing)
			})
		})
	}
}

func TestNoticeDuringAQuestionOutdatesItsAnswer(t *testing.T) {
	onHosts(t, 1, func(r *rig) {
		time.AfterFunc(roundTrip/2, func() {
			r.cache.NoteChange(&state.Change{Kind: state.NoticeRelayed, Event: state.EventReleased, Mode: queue.EX, Ino: r.files[0].Node.Ino, Index: 2})
		})
		r.mustRead(r.request(1), outcome{writers: 100, queries: 1, filesAsked: 100, time: roundTrip})
		r.mustRead(r.request(2), outcome{writers: 100, queries: 1, filesAsked: 1, time: roundTrip})
	})
}

func TestAnswersAreNotReusedWithoutAnUnbrokenWatch(t *testing.T) {
	for name, change := range map[string]func(*Request){
		"no watch":  func(request *Request) { request.WatchedSince = 0 },
		"new watch": func(request *Request) { request.WatchedSince = 2 },
		"O_SYNC":    func(request *Request) { request.IsSync = true },
	} {
		t.Run(name, func(t *testing.T) {
			onHosts(t, 1, func(r *rig) {
				everything := outcome{writers: 100, queries: 1, filesAsked: 100, time: roundTrip}
				r.mustRead(r.request(1), everything)
				request := r.request(2)
				change(&request)
				r.mustRead(request, everything)
			})
		})
	}
}

func TestConcurrentReadsShareAQuestion(t *testing.T) {
	onHosts(t, 1, func(r *rig) {
		var reads sync.WaitGroup
		for range 20 {
			reads.Go(func() { r.cache.Find(r.request(1)) })
		}
		synctest.Wait()
		r.mustRead(r.request(1), outcome{writers: 100, queries: 1, filesAsked: 100, time: roundTrip})
		reads.Wait()
	})
}

func TestSilentHostCostsASecondOnce(t *testing.T) {
	onHosts(t, 3, func(r *rig) {
		r.silentSession = 2
		r.mustRead(r.request(1), outcome{writers: 200, queries: 3, filesAsked: 300, time: time.Second})
		r.mustRead(r.request(1), outcome{writers: 200})
		faketime.Sleep(questionTime)
		r.mustRead(r.request(1), outcome{writers: 200, queries: 1, filesAsked: 100, time: silentHostWait})

		faketime.Sleep(questionTime)
		r.silentSession = 0
		r.mustRead(r.request(1), outcome{writers: 300, queries: 1, filesAsked: 100, time: roundTrip})
	})
}

func TestUnusedAnswersAreForgotten(t *testing.T) {
	onHosts(t, 1, func(r *rig) {
		r.cache.Find(r.request(1))
		if known := r.cache.Export(); len(known) != 100 {
			t.Fatalf("%d writers are known after a read, want 100", len(known))
		}
		faketime.Sleep(3 * keepTime)
		if known := r.cache.Export(); len(known) != 0 {
			t.Errorf("%d writers are still known, want none", len(known))
		}
	})
}
