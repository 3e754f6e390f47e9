package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	locks "github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/client"
	"github.com/lockfs/lockfs/tests/harness"
)

// goClientProgram uses package fs/client: campaign PATH ADDRESS, observe PATH, wait PATH TIME, or
// both PATH PATH. It prints a line for each step.
func goClientProgram(args []string) int {
	ctx := context.Background()
	var err error
	switch args[0] {
	case "campaign":
		err = leadUntilLost(ctx, args[1], args[2])
	case "observe":
		for leader, observeErr := range locks.Observe(ctx, args[1]) {
			if err = observeErr; err == nil && leader != nil {
				client.Print("%s", leader)
			}
		}
	case "wait":
		limit, _ := time.ParseDuration(args[2])
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		_, err = locks.Lock(limited, args[1], locks.EX)
	case "both":
		err = lockBoth(ctx, args[1], args[2])
	}
	for _, known := range []error{locks.ErrLost, locks.ErrDeadlock, context.DeadlineExceeded} {
		if errors.Is(err, known) {
			client.Print("%v", known)
			return 0
		}
	}
	client.Print("%v", err)
	return 0
}

func leadUntilLost(ctx context.Context, path, address string) error {
	l, err := locks.Campaign(ctx, path, []byte(address))
	if err != nil {
		return err
	}
	client.Print("leads")
	<-l.Lost()
	return l.Err()
}

// lockBoth takes the first lock, and the second one when the test calls Stop.
func lockBoth(ctx context.Context, first, second string) error {
	if _, err := locks.Lock(ctx, first, locks.EX); err != nil {
		return err
	}
	client.Print("has the first")
	_, _ = io.Copy(io.Discard, os.Stdin)
	_, err := locks.Lock(ctx, second, locks.EX)
	return err
}

// TestGoClientsElectLeader checks an election among programs on three hosts: the next candidate
// leads when the leader is killed, and when the lock is taken from it, also after new daemons have
// taken over. All hosts observe the leaders. A candidate that gives up leaves no request behind.
func TestGoClientsElectLeader(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: long})
	path := func(host int) string { return c.Hosts[host].LockMount + "/leader" }
	candidate := func(host int) *client.Process {
		return client.Start(t, "go-client", "campaign", path(host), harness.HostName(host))
	}
	leads := func(p *client.Process) {
		t.Helper()
		harness.WaitUntil(t, limit, fmt.Sprintf("%v leads", p), func() (string, bool) { return p.LastLine(), p.LastLine() == "leads" })
	}
	waiting := func(host, count int) {
		t.Helper()
		harness.WaitUntil(t, limit, fmt.Sprintf("host %s lists %d requests", harness.HostName(host), count), func() (string, bool) {
			out := c.Hosts[host].MustRunScript(t, `$BIN ls --json $M/leader`)
			return out, strings.Count(out, `"state":"waiting"`) == count
		})
	}

	first := candidate(0)
	leads(first)
	second := candidate(1)
	waiting(2, 1)
	client.Start(t, "go-client", "wait", path(2), "300ms").MustEnd(context.DeadlineExceeded.Error())
	for host := range c.Hosts {
		waiting(host, 1)
	}
	third := candidate(2)
	waiting(0, 2)
	var observers []*client.Process
	for host := range c.Hosts {
		observers = append(observers, client.Start(t, "go-client", "observe", path(host)))
	}
	observed := func(want ...string) {
		t.Helper()
		for _, o := range observers {
			harness.WaitUntil(t, limit, fmt.Sprintf("%v sees %v", o, want), func() (string, bool) {
				return fmt.Sprint(o.Lines()), slices.Equal(o.Lines(), want)
			})
		}
	}

	observed("a")
	first.Kill()
	leads(second)
	observed("a", "b")
	for _, d := range c.Hosts { // the leader, the candidate and the observers go on
		d.TakeOver()
	}
	c.Hosts[0].MustRunScript(t, `$BIN revoke $M/leader`)
	second.MustEnd(locks.ErrLost.Error())
	leads(third)
	observed("a", "b", "c")
	c.Hosts[2].Kill()
	third.MustEnd(locks.ErrLost.Error())
}

// TestGoClientGetsDeadlock checks that one of two programs that wait for each other gets an error,
// and the other one its lock.
func TestGoClientGetsDeadlock(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, TTL: long, Args: func(int, string) []string { return []string{"--deadlock-wait", "1s"} }})
	a := client.Start(t, "go-client", "both", c.Hosts[0].LockMount+"/a", c.Hosts[0].LockMount+"/b")
	b := client.Start(t, "go-client", "both", c.Hosts[1].LockMount+"/b", c.Hosts[1].LockMount+"/a")
	for _, p := range []*client.Process{a, b} {
		harness.WaitUntil(t, limit, "each has its first lock", func() (string, bool) { return p.LastLine(), p.LineCount() == 1 })
	}
	a.Stop()
	b.Stop()
	got := []string{client.LastLine(a.Wait()), client.LastLine(b.Wait())}
	slices.Sort(got)
	if want := []string{"<nil>", locks.ErrDeadlock.Error()}; !slices.Equal(got, want) {
		t.Errorf("the programs end with %q, want %q", got, want)
	}
}
