package cluster

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// Environment variables that configure a follower subprocess.
const (
	followDir     = "LOCKFS_TEST_FOLLOW_DIR"
	followCluster = "LOCKFS_TEST_FOLLOW_CLUSTER"
	followBind    = "LOCKFS_TEST_FOLLOW_BIND"
	followMode    = "LOCKFS_TEST_FOLLOW_MODE"
)

// Values of followMode.
const (
	plainly   = ""
	inMemory  = "memory"  // keeps its log in memory from the first start
	preparing = "prepare" // moves its log to disk while following
	// In this mode, the subprocess kills itself between storing the leader's snapshot and
	// discarding the old log.
	installing = "install"
)

// follower is a nonvoter that runs in a subprocess, so that a test can kill it.
type follower struct {
	t    *testing.T
	dir  string
	cmd  *exec.Cmd
	id   raft.ServerID
	bind string
	read sync.WaitGroup

	mu      sync.Mutex
	changed chan struct{}
	index   uint64 // last applied index that it reported
	digest  string
	durable bool   // it reported that its log is on disk
	acked   uint64 // last index that it applied after that
	at      raft.ServerAddress
}

func newFollower(t *testing.T) *follower {
	return &follower{t: t, dir: filepath.Join(t.TempDir(), "data"), bind: fmt.Sprintf("%s.1:%d", loopaddr.ReserveNet(), loopaddr.Port)}
}

// run starts the follower as a subprocess. The mode is one of the values of followMode.
func (f *follower) run(leader *Node, mode string) {
	f.t.Helper()
	f.index, f.acked, f.at, f.changed = 0, 0, "", make(chan struct{})
	f.cmd = exec.Command(os.Args[0])
	f.cmd.Env = append(os.Environ(), followDir+"="+f.dir, followCluster+"="+leader.Identity().Cluster, followBind+"="+f.bind, followMode+"="+mode)
	f.cmd.Stderr = os.Stderr
	out, err := f.cmd.StdoutPipe()
	must(f.t, err)
	must(f.t, f.cmd.Start())
	f.read.Go(func() { f.hear(out) })
}

// hear reads the status lines that the subprocess prints, and records them in f. It returns when
// the subprocess exits.
func (f *follower) hear(out io.Reader) {
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return // ignore a truncated last line
		}
		f.mu.Lock()
		var index uint64
		var digest string
		if n, _ := fmt.Sscanf(line, "applied %d %s", &index, &digest); n == 2 {
			f.index, f.digest = index, digest
			if f.durable {
				f.acked = index
			}
		}
		_, _ = fmt.Sscanf(line, "at %s %s", &f.id, &f.at) // other lines do not match
		if line == "durable\n" {
			f.durable = true
		}
		close(f.changed)
		f.changed = make(chan struct{})
		f.mu.Unlock()
	}
}

// await waits until the given condition is true. It checks the condition again each time the
// subprocess reports something.
func (f *follower) await(what string, holds func() bool) {
	f.t.Helper()
	late := time.After(60 * time.Second)
	for {
		f.mu.Lock()
		done, changed := holds(), f.changed
		f.mu.Unlock()
		if done {
			return
		}
		select {
		case <-changed:
		case <-late:
			f.t.Fatalf("timed out waiting for the follower to report: %s", what)
		}
	}
}

// join adds the follower to the leader's cluster as a nonvoter.
func (f *follower) join(leader *Node) {
	f.t.Helper()
	f.await("its address", func() bool { return f.at != "" })
	must(f.t, leader.replica.raft.AddNonvoter(f.id, f.at, 0, 0).Error())
}

// kill kills the subprocess if it is still running. It then verifies the data directory and returns
// the directory's contents.
func (f *follower) kill() *storage.Contents {
	f.t.Helper()
	_ = f.cmd.Process.Kill() // it may already be dead
	f.read.Wait()
	_ = f.cmd.Wait() // it was killed
	if f.cmd.ProcessState.Exited() {
		f.t.Fatalf("it ended by itself: %v", f.cmd.ProcessState)
	}

	was, err := storage.Verify(f.dir)
	if err != nil {
		f.t.Fatal(err)
	}
	if f.durable && was.InMemory() {
		f.t.Fatal("its log was on disk and is in memory again")
	}

	have := was.Last
	if was.Snapshot != nil {
		have = max(have, was.Snapshot.Index)
	}
	if f.acked > have {
		f.t.Fatalf("entry %d was applied and is gone: there is %d", f.acked, have)
	}
	return was
}

// killedHost is the Host of a follower subprocess. It prints the index and digest of each applied
// state.
type killedHost struct {
	noLocks

	mode     string
	restored int
}

func (h *killedHost) HandleEntry(index uint64, _ []state.Change, view *state.View) { h.say(view) }

func (h *killedHost) HandleSnapshot(view *state.View) {
	if h.restored++; h.restored == 2 && h.mode == installing { // the first call is at startup
		_ = unix.Kill(os.Getpid(), unix.SIGKILL)
		select {}
	}
	h.say(view)
}

func (h *killedHost) say(view *state.View) {
	fmt.Printf("applied %d %x\n", view.Index(), view.Digest())
}

// follow is the main function of a follower subprocess.
func follow(dir string) {
	check := func(err error) {
		if err != nil {
			fmt.Fprintln(os.Stderr, "follow:", err)
			os.Exit(1)
		}
	}
	c := killConfig(dir)
	c.Name, c.Bind, c.memberOf, c.limits = "beta", os.Getenv(followBind), os.Getenv(followCluster), tinyLog
	mode := os.Getenv(followMode)
	n, err := Open(c)
	check(err)
	if mode == inMemory {
		check(n.data.KeepLogInMemory())
	}
	check(n.Start(&killedHost{mode: mode}))
	fmt.Printf("at %s %s\n", n.id(), n.replica.trans.LocalAddr())
	if mode == preparing {
		for n.replica.prepareVote(context.Background()) != nil {
			time.Sleep(time.Millisecond)
		}
		fmt.Println("durable")
	}
	<-n.failed
	check(n.Err())
}

// crashLeader starts the leader for a test that crashes nonvoters. The leader is its cluster's only
// voter. crashLeader returns the node, and a function that commits a given number of entries.
func crashLeader(t *testing.T) (n *Node, write func(entries int) error) {
	t.Helper()
	c := testConfig(t, filepath.Join(t.TempDir(), "data"))
	c.Voters, c.limits = 1, tinyLog
	n, h := start(t, c)
	s := session(t, n, h, 1)
	must(t, propose(n, makeFile(s, 1, "f")))
	ino, seq := h.now().Lookup(state.Root, "f").Ino, uint64(1)
	return n, func(entries int) error {
		for range entries {
			seq++
			if err := propose(n, setValue(s, seq, ino, []byte(strings.Repeat(fmt.Sprint(seq), 1000)))); err != nil {
				return err
			}
		}
		return nil
	}
}

// follows waits until the follower has caught up with the leader, and checks that their states
// match.
func (f *follower) follows(leader *Node) {
	f.t.Helper()
	must(f.t, leader.replica.raft.Barrier(0).Error())
	view := leader.replica.view()
	f.await("the newest entry", func() bool { return f.index >= view.Index() })
	f.mu.Lock()
	defer f.mu.Unlock()
	if digest := fmt.Sprintf("%x", view.Digest()); f.index == view.Index() && f.digest != digest {
		f.t.Fatal("the follower's state differs from the leader's")
	}
}

// TestKilledAfterInstall kills a follower that has stored the leader's snapshot but has not yet
// discarded its old log. The next start must not mistake this for a log that has lost its last
// entries.
func TestKilledAfterInstall(t *testing.T) {
	leader, write := crashLeader(t)
	f := newFollower(t)
	f.run(leader, plainly)
	f.join(leader)
	must(t, write(30))
	f.follows(leader)
	before := f.kill()

	must(t, write(200))
	must(t, leader.Snapshot())
	f.run(leader, installing)
	f.read.Wait()
	was := f.kill()
	if !was.Obsolete || was.Snapshot == nil || was.Snapshot.Index <= before.Last {
		t.Fatalf("the setup missed the intended case: obsolete %v, snapshot %+v, the log ended with %d", was.Obsolete, was.Snapshot, before.Last)
	}

	// Without the "installed" marker, the directory looks as if the log had lost its end.
	damaged := filepath.Join(t.TempDir(), "data")
	copyDir(t, f.dir, damaged)
	updateStore(t, damaged, func(tx *bbolt.Tx) error { return tx.Bucket([]byte("log")).Delete([]byte("installed")) })
	c := killConfig(damaged)
	refused(t, c, "the end of the log is missing")

	f.run(leader, plainly)
	must(t, write(3))
	f.follows(leader)
	if was := f.kill(); was.Obsolete {
		t.Error("the log that was replaced is still there")
	}
	f.run(leader, plainly)
	f.follows(leader)
	f.kill()
}

// TestKilledFollower repeatedly kills a follower at random times: while its log is in memory and it
// is receiving entries and snapshots, while the log moves to disk, and afterwards. Its data
// directory must always be valid, and must never lose what was once on disk.
func TestKilledFollower(t *testing.T) {
	rounds := 30
	if effort.IsShort() {
		rounds = 10
	}
	seed := effort.Seed(t)
	rnd := rand.New(rand.NewPCG(seed, 0))

	leader, write := crashLeader(t)
	var f *follower
	prepared, obsolete, inMem := 0, 0, 0
	had := uint64(0)
	for round := range rounds {
		if f != nil {
			had = f.index
		}
		if round%10 == 0 { // start over with a new host
			had = 0
			f = newFollower(t)
			f.run(leader, inMemory)
			f.join(leader)
		} else {
			mode := plainly
			if round%10 > 3 {
				mode = preparing
			}
			f.run(leader, mode)
		}

		stop, writing := make(chan struct{}), sync.WaitGroup{}
		writing.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					if err := write(1); err != nil {
						t.Error(err)
						return
					}
				}
			}
		})

		if rnd.IntN(3) > 0 { // otherwise it is killed during startup
			f.await("that something is applied", func() bool { return f.index > had })
		}
		time.Sleep(time.Duration(rnd.IntN(60)) * time.Millisecond)
		was := f.kill()
		close(stop)
		writing.Wait()

		if was.InMemory() {
			inMem++
		}
		if f.durable {
			prepared++
		}
		if was.Obsolete {
			obsolete++
		}
	}

	t.Logf("%d kills: %d with the log in memory, %d after it went to disk, %d between a snapshot and the log", rounds, inMem, prepared, obsolete)
	f.run(leader, preparing)
	f.await("durable", func() bool { return f.durable })
	f.follows(leader)
	f.kill()
}
