package apps

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// exitInGo prints whether the value of a key is valid, and exits under its lock.
//
// Arguments: KEY plain|marking
func exitInGo(locks *client.Locks, args []string) error {
	o := client.LockOptions{InvalidateOnError: args[1] == "marking"}
	return locks.Do(context.Background(), args[0], o, func(_ context.Context, l *client.KeyLock) error {
		fmt.Println(l.Valid())
		os.Exit(0)
		return nil
	})
}

func TestGoExitMarksTheValueOnlyIfAsked(t *testing.T) {
	t.Parallel()
	out := harness.Start(t, "lock").MustRunScript(t, "for how in plain marking plain; do $C client exit $M/kept k $how; done")
	if want := "ready\ntrue\nready\ntrue\nready\nfalse\n"; out != want {
		t.Errorf("output = %q, want %q", out, want)
	}
}

// convertInGo locks the keys "up", "down" and "across" in PR. Once the file START exists, it
// converts them to EX, NL and CW with a timeout. Once END exists, it prints whether "up" was lost.
//
// Arguments: START END
func convertInGo(locks *client.Locks, args []string) error {
	ctx := context.Background()
	set, err := locks.LockAll(ctx, []string{"up", "down", "across"}, client.LockOptions{Shared: true})
	if err != nil {
		return err
	}
	fmt.Println("held")
	waitForFile(ctx, args[0])

	convert := func(key string, mode client.Mode) {
		err := set.Get(key).Convert(ctx, mode, client.ConvertOptions{Timeout: 2 * time.Second})
		fmt.Printf("timeout=%v lost=%v\n", errors.Is(err, client.ErrTimeout), errors.Is(err, client.ErrLost))
	}
	convert("up", client.EX)
	convert("down", client.NL)
	convert("across", client.CW)
	waitForFile(ctx, args[1])
	fmt.Println(set.Get("up").Err())
	return nil
}

func TestGoConversionGivesUpOnAFrozenDaemon(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--session-ttl", "5m"}})
	d.Start()
	dir, shell := t.TempDir(), d.Shell(t)
	program := clients{t: t, logs: map[string]string{"go": dir + "/log"}}
	shell.MustRun(fmt.Sprintf(": >%s/log; $C client convert $M/kept %[1]s/frozen %[1]s/end >>%[1]s/log 2>&1 &", dir))
	program.expect("ready", "held")

	d.Pause(t)
	defer d.Continue()
	writeFile(t, dir+"/frozen", "")
	want := []string{"ready", "held", "timeout=true lost=false", "timeout=true lost=true", "timeout=true lost=true"}
	program.expect(want...)

	d.Continue()
	shell.MustRun("flock $M/kept/down true && flock -s $M/kept/up true") // a late EX is undone
	writeFile(t, dir+"/end", "")
	program.expect(append(want, "<nil>")...)
}

// makeNewCallsInGo prints the errors of the calls that need a daemon of version 0.10, and then
// watches a value, which does not.
func makeNewCallsInGo(locks *client.Locks, _ []string) error {
	ctx := context.Background()
	report := func(_ any, err error) {
		fmt.Println(errors.Is(err, client.ErrUnsupported), errors.Unwrap(err))
	}
	report(locks.LockDirectory(ctx, client.LockOptions{}))
	report(locks.Lock(ctx, "k", client.LockOptions{InvalidateOnError: true}))
	report(locks.Status(ctx, "k"))
	for leader, err := range locks.Observe(ctx, "k") {
		report(leader, err)
	}

	setValue := func(_ context.Context, l *client.KeyLock) error { return l.SetValue([]byte("v")) }
	for value, err := range locks.Watch(ctx, "k") {
		if err != nil || string(value) == "v" {
			return err
		}
		if err := locks.Do(ctx, "k", client.LockOptions{Mode: client.PW}, setValue); err != nil {
			return err
		}
	}
	return nil
}

func TestGoNamesTheVersionThatACallNeeds(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Program: released.V09.BuildProgram(t)})
	d.Start()
	want := "ready\n"
	for _, call := range []string{"LockDirectory", "InvalidateOnError", "Status", "Observe"} {
		want += "true " + call + " needs lockfs 0.10 or later; upgrade the daemon\n"
	}
	if out := d.MustRunScript(t, "$C client new-calls $M/kept"); out != want {
		t.Errorf("output = %q, want %q", out, want)
	}
}
