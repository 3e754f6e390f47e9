package lockd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestHistory checks that a host records the expected lock events, and that queries filter them by
// time.
func TestHistory(t *testing.T) {
	log, err := history.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	bubbleWith(t, lockd.Config{History: log}, func(r *rig) {
		ino := r.make("/a b")
		l := new(lockd.Lock)
		for range 100 { // within a second
			r.must(r.h.Lock(call(2), l, lockd.Request{Ino: ino, Mode: queue.EX}))
			r.h.Release(l)
		}
		faketime.Sleep(time.Hour)
		r.must(r.h.Lock(call(3), l, lockd.Request{Ino: ino, Mode: queue.EX}))
		faketime.Sleep(time.Hour)
		r.must(r.h.Convert(call(3), l, lockd.Request{Ino: ino, Mode: queue.PR}))
		faketime.Sleep(time.Hour)
		locks := r.h.Locks(ino)
		r.must(r.h.Revoke(nil, &locks[0], "at night"))

		for _, test := range []struct {
			ago  time.Duration
			want string
		}{
			{4 * time.Hour, "host-joined reason=the\\040daemon\\040was\\040started\n" +
				"granted mode=EX by=host1:2\nreleased mode=EX by=host1:2 n=100\n" +
				"granted mode=EX by=host1:3\nconverted mode=PR by=host1:3\nlost mode=PR by=host1:3 reason=at\\040night\n"},
			{90 * time.Minute, "granted mode=EX by=host1:3\nconverted mode=PR by=host1:3\nlost mode=PR by=host1:3 reason=at\\040night\n"},
			{time.Minute, "converted mode=PR by=host1:3\nlost mode=PR by=host1:3 reason=at\\040night\n"},
		} {
			a, err := r.h.ReadHistory(history.Query{Since: time.Now().Add(-test.ago), Path: `/a\040b`})
			r.must(err)
			var got strings.Builder
			for line := range strings.Lines(string(a.Lines)) {
				words := strings.Fields(line)[1:]
				for i, word := range words {
					if i == 0 || strings.HasPrefix(word, "mode=") || strings.HasPrefix(word, "by=host1:") || strings.HasPrefix(word, "n=") ||
						strings.HasPrefix(word, "reason=") {
						got.WriteString(strings.TrimPrefix(" "+word, strings.Repeat(" ", 1-min(i, 1))))
					}
				}
				got.WriteByte('\n')
			}
			if got.String() != test.want {
				t.Errorf("%v ago:\n%swant:\n%s", test.ago, got.String(), test.want)
			}
		}
	})
}

// TestOneUserCannotFloodTheHistory checks that a user who floods the history with very long paths
// does not crowd out other users' events.
func TestOneUserCannotFloodTheHistory(t *testing.T) {
	dir := t.TempDir()
	log, err := history.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	bubbleWith(t, lockd.Config{History: log, Limits: lockd.Limits{UserLocks: 10}}, func(r *rig) {
		long := r.make("/flood" + strings.Repeat("/"+strings.Repeat("\x01", 250), 60))
		use := func(uid, pid uint32, ino uint64) {
			l := new(lockd.Lock)
			r.must(r.h.Lock(&lockd.Call{UID: uid, PID: pid}, l, lockd.Request{Ino: ino, Mode: queue.EX}))
			r.h.Release(l)
		}
		for second := range 4 {
			for pid := range uint32(1100) {
				use(7, 1+pid, long)
			}
			use(0, 2000, r.make(fmt.Sprint("/others/root", second)))
			use(8, 2001, r.make(fmt.Sprint("/others/user", second)))
			faketime.Sleep(2 * time.Second)
		}
		a, err := r.h.ReadHistory(history.Query{Path: "/others"})
		r.must(err)
		if text := string(a.Lines); strings.Count(text, " path=") != 16 || strings.Count(text, " overflow ") != 4 {
			t.Errorf("other users' history, want 16 events and 4 overflows:\n%s", text)
		}
		all, err := os.ReadFile(filepath.Join(dir, "history"))
		r.must(err)
		if len(all) > 4<<20+64<<10 || !strings.Contains(string(all), `\001/… `) {
			t.Errorf("the history has %d bytes: %.2000s", len(all), all)
		}
	})
}
