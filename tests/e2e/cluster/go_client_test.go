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

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// goClientProgram exercises package fs/client and prints a line for each step. Its arguments take
// one of these forms:
//
//	campaign PATH ADDRESS
//	observe PATH
//	wait PATH TIMEOUT
//	both PATH PATH
func goClientProgram(args []string) int {
	ctx := context.Background()
	var err error
	switch args[0] {
	case "campaign":
		err = leadUntilLost(ctx, args[1], args[2])
	case "observe":
		for leader, observeErr := range client.Observe(ctx, args[1]) {
			if err = observeErr; err == nil && leader != nil {
				clientproc.Print("%s", leader)
			}
		}
	case "wait":
		limit, _ := time.ParseDuration(args[2])
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		_, err = client.Lock(limited, args[1], client.EX)
	case "both":
		err = lockBoth(ctx, args[1], args[2])
	}

	for _, known := range []error{client.ErrLost, client.ErrDeadlock, context.DeadlineExceeded} {
		if errors.Is(err, known) {
			clientproc.Print("%v", known)
			return 0
		}
	}
	clientproc.Print("%v", err)
	return 0
}

func leadUntilLost(ctx context.Context, path, address string) error {
	l, err := client.Campaign(ctx, path, []byte(address))
	if err != nil {
		return err
	}
	clientproc.Print("leads")
	<-l.Lost()
	return l.Err()
}

// lockBoth takes the first lock, waits until the test calls Stop, and then takes the second lock.
func lockBoth(ctx context.Context, first, second string) error {
	if _, err := client.Lock(ctx, first, client.EX); err != nil {
		return err
	}
	clientproc.Print("has the first")
	_, _ = io.Copy(io.Discard, os.Stdin)
	_, err := client.Lock(ctx, second, client.EX)
	return err
}

// TestGoClientsElectLeader runs a leader election among programs on three hosts. The next candidate
// must take over when the leader is killed. The test then reloads all daemons and revokes the new
// leader's lock, and again a candidate must take over. Every host must observe each leader. A
// candidate that times out must leave no request behind.
func TestGoClientsElectLeader(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	path := func(host int) string { return c.Hosts[host].LockMount + "/leader" }
	candidate := func(host int) *clientproc.Process {
		return clientproc.Start(t, "go-client", "campaign", path(host), harness.HostName(host))
	}
	leads := func(p *clientproc.Process) {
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
	clientproc.Start(t, "go-client", "wait", path(2), "300ms").MustEnd(context.DeadlineExceeded.Error())
	for host := range c.Hosts {
		waiting(host, 1)
	}
	third := candidate(2)
	waiting(0, 2)
	var observers []*clientproc.Process
	for host := range c.Hosts {
		observers = append(observers, clientproc.Start(t, "go-client", "observe", path(host)))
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
	for _, d := range c.Hosts { // the leader, the candidate and the observers keep running
		d.TakeOver()
	}
	c.Hosts[0].MustRunScript(t, `$BIN revoke $M/leader`)
	second.MustEnd(client.ErrLost.Error())
	leads(third)
	observed("a", "b", "c")
	c.Hosts[2].Kill()
	third.MustEnd(client.ErrLost.Error())
}

// TestGoClientGetsDeadlock checks that when two programs wait for each other, one gets ErrDeadlock
// and the other gets its lock.
func TestGoClientGetsDeadlock(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Args: func(int, string) []string { return []string{"--deadlock-wait", "1s"} }})
	a := clientproc.Start(t, "go-client", "both", c.Hosts[0].LockMount+"/a", c.Hosts[0].LockMount+"/b")
	b := clientproc.Start(t, "go-client", "both", c.Hosts[1].LockMount+"/b", c.Hosts[1].LockMount+"/a")
	for _, p := range []*clientproc.Process{a, b} {
		harness.WaitUntil(t, limit, "each has its first lock", func() (string, bool) { return p.LastLine(), p.LineCount() == 1 })
	}
	a.Stop()
	b.Stop()
	got := []string{clientproc.LastLine(a.Wait()), clientproc.LastLine(b.Wait())}
	slices.Sort(got)
	if want := []string{"<nil>", client.ErrDeadlock.Error()}; !slices.Equal(got, want) {
		t.Errorf("the programs end with %q, want %q", got, want)
	}
}
