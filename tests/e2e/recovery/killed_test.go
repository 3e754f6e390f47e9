package recovery

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestKilledUnderLoad repeatedly kills the daemon while clients make changes, and restarts it with
// the same data directory and mount points. All acknowledged changes survive, fencing tokens keep
// increasing, and no client hangs.
func TestKilledUnderLoad(t *testing.T) {
	t.Parallel()
	rounds := 8
	if effort.IsShort() {
		rounds = 3
	}
	seed := effort.Seed(t)
	rnd := rand.New(rand.NewPCG(seed, 0))

	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", ttl.String()}})
	history := newChangeHistory()
	acknowledged, slowest := 0, time.Duration(0)
	for round := range rounds {
		begin := time.Now()
		d.Start()
		slowest = max(slowest, time.Since(begin))
		if round > 0 {
			history.check(t, d)
		}

		var clients []*clientproc.Process
		for id := range 4 {
			clients = append(clients, clientproc.Start(t, "changes", harness.HostName(id), strconv.Itoa(history.lastN), d.LockMount, d.PosixMount))
		}
		// Make sure that some changes are acknowledged, however busy the disk is.
		clientproc.WaitForMoreLines(t, 4, clients...)
		time.Sleep(time.Duration(rnd.IntN(600)) * time.Millisecond)
		d.Kill()

		for _, p := range clients {
			lines := p.Wait()
			for _, line := range lines {
				if line[0] == '<' {
					acknowledged++
				}
			}
			if errno := history.record(t, lines); errno != "ENOTCONN" && errno != "ECONNABORTED" {
				t.Errorf("a client of the dead mount got %s", errno)
			}
		}
	}

	d.Start()
	history.check(t, d)
	t.Logf("%d acknowledged changes over %d kills, slowest start %v", acknowledged, rounds, slowest)
	if acknowledged < 50 {
		t.Error("the clients made hardly any changes")
	}
}

// check compares the history with the files in daemon d's mount, and checks that fencing tokens
// have increased.
func (h *changeHistory) check(t *testing.T, d *harness.Daemon) {
	t.Helper()
	a := actor.Start(t, d.LockMount)
	defer a.Kill()
	for key, acknowledged := range h.acknowledged {
		kind, file, _ := strings.Cut(key, " ")
		text, prefix := readValue(a, file), file+" "
		if kind == countChange {
			prefix = ""
		}
		n, err := strconv.Atoi(strings.TrimPrefix(text, prefix))
		if err != nil || n < acknowledged || n > max(acknowledged, h.begun[key]) {
			t.Errorf("%s: %q, acknowledged %d, begun %d", key, text, acknowledged, h.begun[key])
		}
	}

	for file, want := range h.exists {
		if got := a.Call("size "+file) != "ENOENT"; got != want {
			t.Errorf("%s exists: %v, want %v", file, got, want)
		}
	}

	// Each open blocks until the dead daemon's session has ended.
	for file, old := range h.tokens {
		a.MustReturn("ok", "open f rdwr "+file)
		if token := parseNumber(a.Call("token f")); token <= old {
			t.Errorf("%s: token %d after %d", file, token, old)
		}
		a.MustReturn("ok", "close f")
	}
}

// readValue returns a file's value without its trailing newline, or the errno if the file cannot be
// opened.
func readValue(a *actor.Actor, file string) string {
	if got := a.Call("open v rdonly " + file); got != "ok" {
		return got
	}
	defer a.Call("close v")
	return strings.TrimSuffix(strings.Trim(a.Call("pread v 0 100"), `"`), `\n`)
}
