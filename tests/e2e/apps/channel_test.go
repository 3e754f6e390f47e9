package apps

import (
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// These tests use a channel directly, as a package in another language would.

func channelCommand(t *testing.T, name string) string {
	script, err := filepath.Abs("python/channel.py")
	if err != nil {
		t.Fatal(err)
	}
	return "python3 -B " + script + " " + name + " $M $T"
}

func TestChannel(t *testing.T) {
	fixture.NeedRoot(t) // some cases change their user
	t.Parallel()
	for _, name := range []string{
		"grants_what_aliases_would", "ends_with_its_process", "ends_with_its_thread", "stays_in_its_mounts",
		"outlasts_a_change_of_user", "raises_no_write_events", "locks_belong_to_its_process", "deadlock_is_broken",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.Start(t, "lock").Shell(t).MustRun("export BIN; unshare -m " + channelCommand(t, name))
		})
	}
}

func TestChannelSurvivesReloads(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	shell.MustRun("{ " + channelCommand(t, "stays_busy") + "; echo exit=$?; } >$T/log 2>&1 & disown")
	shell.WaitUntil("cat $T/log; test -e $T/started")
	for range 4 {
		d.TakeOver()
	}
	shell.MustRun("touch $T/finish")
	shell.WaitUntil("grep -q exit= $T/log")
	shell.MustRun("cat $T/log; grep -q exit=0 $T/log")
}
