package apps

import (
	"context"
	"fmt"
	"log"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// followInGo watches the key "setting" and observes the key "leader". Like follower.py and
// follower.mjs, it prints "value=VALUE" and "leader=VALUE:PID", or "none" after the equals sign. It
// skips a leader without a value.
func followInGo(locks *client.Locks, _ []string) error {
	go func() {
		for value, err := range locks.Watch(context.Background(), "setting") {
			switch {
			case err != nil:
				log.Fatal(err)
			case value == nil:
				fmt.Println("value=none")
			default:
				fmt.Printf("value=%s\n", value)
			}
		}
	}()
	for leader, err := range locks.Observe(context.Background(), "leader") {
		switch {
		case err != nil:
			return err
		case leader == nil:
			fmt.Println("leader=none")
		case len(leader.Value) > 0:
			fmt.Printf("leader=%s:%d\n", leader.Value, leader.PID)
		}
	}
	return nil
}

func TestFollowersOutlastOutages(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Network: true, TTL: guaranteeTTL})
	writer, daemon := c.Hosts[0].Shell(t), c.Hosts[1]
	defer daemon.Continue()
	f := startFollowers(t, daemon, "$M/kept")

	// A term has a new setting and a new leader, both with the term's number as their value.
	term := 0
	startTerm := func() {
		term++
		writer.MustRun(fmt.Sprintf("printf %d >$M/kept/setting@ex,create && exec 9>&- && exec 9<>$M/kept/leader && printf %[1]d >&9", term))
	}
	awaitTerm := func() { f.await(fmt.Sprint(term), fmt.Sprint(term, ":", writer.PID())) }

	f.await("", "none")
	startTerm()
	awaitTerm()
	daemon.TakeOver()
	startTerm()
	awaitTerm()
	for name := range f.logs {
		if got, want := f.reports(name, "value"), []string{"", "1", "2"}; !slices.Equal(got, want) {
			t.Errorf("through a reload, %s saw the values %q, want %q", name, got, want)
		}
	}

	stop := func() {
		daemon.Terminate()
		daemon.WaitExit(time.Minute)
	}
	for _, outage := range []struct {
		name       string
		begin, end func()
	}{
		{"clean stop", stop, func() { daemon.Start() }},
		{"crash", daemon.Kill, func() { daemon.Start() }},
		{"partition", func() { c.Network.CutLink(1) }, func() { c.Network.RestoreLink(1) }},
		{"frozen daemon", func() { daemon.Pause(t) }, daemon.Continue},
	} {
		t.Log(outage.name)
		outage.begin()
		f.await("none", "none")
		startTerm()
		outage.end()
		awaitTerm()
		startTerm() // the followers must also get events again
		awaitTerm()
	}

	writer.Kill()
	f.await(fmt.Sprint(term), "none")
	for name := range f.logs {
		if values := f.reports(name, "value"); slices.Contains(values[1:], "") || len(slices.Compact(slices.Clone(values))) != len(values) {
			t.Errorf("%s saw the values %q, want no repetition, and an empty one only at the start", name, values)
		}
	}
}

func TestLazyFollowersCreateNothing(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	daemon := harness.Start(t, "lock")
	f := startFollowers(t, daemon, "$M/$L/lazy/kept")
	f.await("", "none")
	for name := range f.logs {
		daemon.MustRunScript(t, "test ! -e $M/"+name)
	}
}

// followers are the programs described at followInGo.
type followers struct {
	t    *testing.T
	logs map[string]string // the output file of each language
}

// startFollowers starts them on a directory of keys, in which $L expands to the language's name. They
// open it lazily if it ends in "/lazy/kept".
func startFollowers(t *testing.T, d *harness.Daemon, keys string) followers {
	f, dir, shell := followers{t: t, logs: map[string]string{}}, t.TempDir(), d.Shell(t)
	for name, command := range map[string]string{
		"python":  python() + " " + top + "/tests/e2e/apps/python/follower.py sync",
		"asyncio": python() + " " + top + "/tests/e2e/apps/python/follower.py async",
		"node":    "node " + top + "/tests/e2e/apps/node/follower.mjs",
		"go":      "$C client follow",
	} {
		f.logs[name] = filepath.Join(dir, name)
		writeFile(t, f.logs[name], "")
		shell.MustRun(fmt.Sprintf("L=%s; %s %s >>%s 2>&1 &", name, command, keys, f.logs[name]))
	}
	return f
}

// reports returns what one program has printed about "value" or "leader".
func (f followers) reports(name, subject string) (reports []string) {
	for line := range strings.FieldsSeq(readFile(f.t, f.logs[name])) {
		if report, found := strings.CutPrefix(line, subject+"="); found {
			reports = append(reports, report)
		}
	}
	return reports
}

// await waits until these are the latest reports of every program.
func (f followers) await(value, leader string) {
	f.t.Helper()
	for name, file := range f.logs {
		for subject, want := range map[string]string{"value": value, "leader": leader} {
			harness.WaitUntil(f.t, 2*time.Minute, fmt.Sprintf("%s prints %s=%s", name, subject, want), func() (string, bool) {
				reports := f.reports(name, subject)
				return readFile(f.t, file), len(reports) > 0 && reports[len(reports)-1] == want
			})
		}
	}
}
