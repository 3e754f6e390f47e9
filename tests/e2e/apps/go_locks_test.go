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
)

// exitInGo prints whether the value of a key is valid, and exits under its lock.
//
// Arguments: KEY default|keeping-valid
func exitInGo(locks *client.Locks, args []string) error {
	o := client.LockOptions{KeepValidOnError: args[1] == "keeping-valid"}
	return locks.Do(context.Background(), args[0], o, func(_ context.Context, l *client.KeyLock) error {
		fmt.Println(l.Valid())
		os.Exit(0)
		return nil
	})
}

func TestGoExitMarksTheValue(t *testing.T) {
	t.Parallel()
	out := harness.Start(t, "lock").MustRunScript(t, "for how in default default keeping-valid keeping-valid; do $C client exit $M/kept $how $how; done")
	if want := "ready\ntrue\nready\nfalse\nready\ntrue\nready\nfalse\n"; out != want {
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
