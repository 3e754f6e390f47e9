package cluster

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
)

// killDir is the environment variable that passes the data directory to the subprocess that runs
// hammer.
const killDir = "LOCKFS_TEST_KILL_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(killDir); dir != "" {
		hammer(dir)
		os.Exit(1)
	}
	if dir := os.Getenv(followDir); dir != "" {
		follow(dir)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// killConfig returns a Config under which the host writes segments and snapshots so often that a
// kill is likely to interrupt one.
func killConfig(dir string) Config {
	return Config{
		Dir: dir, Name: "alpha", Bind: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		limits: storage.Limits{Entries: 300, Bytes: 1 << 40, TrailingEntries: 40, TrailingBytes: 1 << 30, SegmentBytes: 32 << 10},
	}
}

// hammer is the main function of a subprocess that creates files forever, and prints each name once
// it is committed. The numbering continues from the existing files.
func hammer(dir string) {
	check := func(err error) {
		if err != nil {
			fmt.Fprintln(os.Stderr, "hammer:", err)
			os.Exit(1)
		}
	}
	n, err := Open(killConfig(dir))
	check(err)
	h := newTestHost()
	check(n.Start(h))
	<-n.ready

	nodes, _ := h.now().Counts()
	nonce := uint64(os.Getpid())
	check(propose(n, openSession("alpha", nonce)))
	var s uint64
	for x := range h.now().Sessions() {
		if x.Nonce == nonce {
			s = x.ID
		}
	}

	slots := make(chan struct{}, 16)
	for seq := uint64(1); ; seq++ {
		slots <- struct{}{}
		name := fmt.Sprintf("f%d", nodes+seq)
		cmds := []*statepb.Command{makeFile(s, seq, name)}
		n.Propose(state.EncodeEntry(cmds), func(err error) {
			check(err)
			fmt.Println(name)
			<-slots
		})
	}
}

// TestKilledHostKeepsAcknowledgedFiles runs a process that creates consecutively numbered files,
// and repeatedly kills it at a random time. After each kill, the data directory must pass
// verification, every acknowledged file must exist, and no number may have been skipped.
func TestKilledHostKeepsAcknowledgedFiles(t *testing.T) {
	rounds := 20
	if effort.IsShort() {
		rounds = 5
	}
	dir := filepath.Join(t.TempDir(), "data")
	seed := effort.Seed(t)
	rnd := rand.New(rand.NewPCG(seed, 0))

	total := 0
	for round := range rounds {
		acked := hammerAndKill(t, dir, time.Duration(rnd.IntN(120))*time.Millisecond)
		total += len(acked)
		if _, err := os.Stat(filepath.Join(dir, storeName)); err != nil && len(acked) == 0 {
			continue // killed before it created the data directory
		}
		if _, err := storage.Verify(dir); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}

		n, h := start(t, killConfig(dir))
		view := h.now()
		for _, name := range acked {
			if view.Lookup(state.Root, name) == nil {
				t.Fatalf("round %d: %s was made and is gone", round, name)
			}
		}

		count, last := 0, 0
		for f := range view.ReadDir(state.Root, "") {
			i, err := strconv.Atoi(strings.TrimPrefix(f.Name, "f"))
			if err != nil {
				t.Fatal(err)
			}
			count, last = count+1, max(last, i)
		}
		if count > 0 && last != count+1 { // the root counts too
			t.Fatalf("round %d: %d files, the last is f%d", round, count, last)
		}
		stop(t, n)
	}
	t.Logf("%d files over %d kills", total, rounds)
	if total == 0 {
		t.Fatal("nothing was ever made")
	}
}

// hammerAndKill runs the hammer function in a subprocess. Once the subprocess has created its first
// file, hammerAndKill waits for the given duration and kills it. It returns the file names that the
// subprocess printed.
func hammerAndKill(t *testing.T, dir string, after time.Duration) []string {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), killDir+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	var timer *time.Timer
	early := time.AfterFunc(after, func() { // kill some during startup
		if after < 15*time.Millisecond {
			_ = cmd.Process.Kill()
		}
	})
	defer early.Stop()

	var names []string
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			break // ignore a truncated last name
		}
		names = append(names, strings.TrimSuffix(line, "\n"))
		if timer == nil {
			timer = time.AfterFunc(after, func() { _ = cmd.Process.Kill() })
		}
	}

	_ = cmd.Wait() // it was killed
	if cmd.ProcessState.Exited() {
		t.Fatalf("it ended by itself: %v", cmd.ProcessState)
	}
	return names
}
