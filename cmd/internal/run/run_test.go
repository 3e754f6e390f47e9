package run

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/queue"
)

func TestParseWait(t *testing.T) {
	for s, want := range map[string]time.Duration{
		"0": 0, "5": 5 * time.Second, "0.25": 250 * time.Millisecond, "1e3": 1000 * time.Second, "5s": 5 * time.Second, "2m": 2 * time.Minute,
	} {
		if d, err := parseWait(s); err != nil || d != want {
			t.Errorf("parseWait(%q) = %v, %v; want %v", s, d, err, want)
		}
	}
	for _, s := range []string{"", "soon", "-1", "-5s", "NaN", "Inf", "1e300", "99999999999h"} {
		if d, err := parseWait(s); err == nil {
			t.Errorf("parseWait(%q) = %v, want an error", s, d)
		}
	}
}

func FuzzParseWait(f *testing.F) {
	for _, s := range []string{"5", "0.5", "5s", "1e9", "0x10", "-0", "9223372036"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if d, err := parseWait(s); err == nil && d < 0 {
			t.Errorf("parseWait(%q) = %v, want a non-negative duration", s, d)
		}
	})
}

func TestJobNameShowsNoArgument(t *testing.T) {
	for command, want := range map[string]string{
		"/usr/bin/backup --password x": "backup", " backup|gzip": "backup", "PASSWORD=x backup": "backup", `"my backup"`: "sh", "": "sh",
		"cd dir && ./migrate.sh x": "migrate.sh", "set -e; cd /a\nexec backup x": "backup", `cd "a; secret" && backup`: "sh",
		"setup x; backup": "setup", "backup.sh>/dev/null": "backup.sh", "2>/dev/null backup": "sh", ">secret backup": "sh",
		`A='a secret' B="b $C secret" D=$E/f backup`: "backup", `A=a\ secret backup`: "sh", `A="a\" secret " backup`: "sh",
		"A=$(cat secret ) backup": "sh", "A=`cat secret ` backup": "sh", "A=${B:-a secret } backup": "sh", `A=$'a\' secret ' backup`: "sh",
	} {
		if got := jobName([]string{"/bin/sh", "-c", command}, true); got != want {
			t.Errorf("-c %q is named %q, want %q", command, got, want)
		}
	}
}

func TestCommandLine(t *testing.T) {
	for _, c := range []struct {
		args  string
		argv  string
		mode  queue.Mode
		never bool
		fails bool
	}{
		{args: "/l/a true x -n", argv: "true x -n", mode: queue.EX},
		{args: "-s /l/a -- true", argv: "true", mode: queue.PR},
		{args: "-m cw -n /l/a true", argv: "true", mode: queue.CW, never: true},
		{args: "-w 0 /l/a true", argv: "true", mode: queue.EX, never: true},
		{args: "-xn -E 7 /l/a true", argv: "true", mode: queue.EX, never: true},
		{args: "-x -m ex /l/a true", argv: "true", mode: queue.EX},
		{args: "/l/a -c true", argv: "SHELL -c true", mode: queue.EX},
		{args: "-c true /l/a", argv: "SHELL -c true", mode: queue.EX},
		{args: "--command= /l/a", argv: "SHELL -c ", mode: queue.EX},
		{args: "-m pr 9", mode: queue.PR},
		{args: "-u 9", mode: queue.EX},
		{args: "-s -x /l/a true", argv: "true", mode: queue.EX},
		{args: "-e --sh /l/a true", argv: "true", mode: queue.PR},
		{args: "-en /l/a true", argv: "true", mode: queue.EX, never: true},
		{args: "--nonblocking --time 5 /l/a true", argv: "true", mode: queue.EX, never: true},
		{args: "-w 0 -w 5 /l/a true", argv: "true", mode: queue.EX},
		{args: "--no /l/a true", fails: true},
		{args: "-s -m ex /l/a true", fails: true},
		{args: "-m cw -x /l/a true", fails: true},
		{args: "--start 1K --ttl 1s /l/a true", fails: true},
		{args: "/l/a -c true more", fails: true},
		{args: "-c true /l/a more", fails: true},
		{args: "-F --on-blocking USR1 /l/a true", fails: true},
		{args: "--ttl -1s /l/a true", fails: true},
		{args: "/l/a", fails: true},
		{args: "--slots 3 /l/d -- true", argv: "true", mode: queue.EX},
		{args: "--slots 3 -x -w 0 /l/d -c true", argv: "SHELL -c true", mode: queue.EX, never: true},
		{args: "--slots 3 -m pw /l/d true", fails: true},
		{args: "--slots 3 --altpr /l/d true", fails: true},
		{args: "--once-per 1d --retry-failed --starting-at 23:00 --overdue-after 4d /l/a true", argv: "true", mode: queue.EX},
		{args: "--once-per 1d --retry-failed -F /l/a true", fails: true},
		{args: "--once-per 1d --retry-failed --on-loss ignore /l/a true", fails: true},
		{args: "--once-per 1d --overdue-after 4 /l/a true", fails: true},
		{args: "--once-per 5m --starting-at 00:02 /l/a true", fails: true},
		{args: "--adopt --ttl 1s /l/a true", fails: true},
		{args: "--adopt --ttl 1s 9", mode: queue.EX},
		{args: "--adopt -F /l/a true", fails: true},
		{args: "--adopt --persistent -F /l/a true", argv: "true", mode: queue.EX},
		{args: "--retry-failed /l/a true", fails: true},
		{args: "--max-outage 10m --once-per 1d /l/a true", argv: "true", mode: queue.EX},
		{args: "--max-outage 1d -s /l/a true", argv: "true", mode: queue.PR},
		{args: "--max-outage 0 /l/a true", fails: true},
		{args: "--max-outage 25h /l/a true", fails: true},
		{args: "--max-outage 1m 9", fails: true},
		{args: "--max-outage 1m --ttl 1s /l/a true", fails: true},
		{args: "--max-outage 1m --persistent /l/a true", fails: true},
		{args: "--max-outage 1m --adopt /l/a true", fails: true},
		{args: "--max-outage 1m --reentrant /l/a true", fails: true},
		{args: "--max-outage 1m -F /l/a true", fails: true},
		{args: "--max-outage 1m --on-loss ignore /l/a true", fails: true},
		{args: "--max-outage 1m --start 1 /l/a true", fails: true},
		{args: "/l/a --once-per 1d true", argv: "--once-per 1d true", mode: queue.EX},
		{args: "/l/a -- -n", argv: "-n", mode: queue.EX},
		{args: "--slots 3 9", fails: true},
		{args: "--slots 3 -u 9", fails: true},
	} {
		t.Setenv("SHELL", "SHELL")
		cmd, o := newCommand()
		err := cmd.ParseFlags(strings.Fields(c.args))
		var argv []string
		if err == nil {
			argv, err = o.parseArguments(cmd.Flags().Args())
		}
		if (err != nil) != c.fails {
			t.Errorf("run %s: error = %v, want failure = %v", c.args, err, c.fails)
			continue
		}
		if err == nil && (strings.Join(argv, " ") != c.argv || o.requestedMode() != c.mode || o.waitFlags.NoWait != c.never) {
			t.Errorf("run %s: argv, mode, NoWait = %q, %v, %v; want %q, %v, %v", c.args, argv, o.requestedMode(), o.waitFlags.NoWait, c.argv, c.mode, c.never)
		}
	}
}

func TestCommandEnvironment(t *testing.T) {
	for _, s := range os.Environ() {
		// Clear the variables that the test process has inherited.
		if name, _, _ := strings.Cut(s, "="); strings.HasPrefix(name, "LOCKFS_") {
			t.Setenv(name, "")
			os.Unsetenv(name)
		}
	}
	t.Setenv("LOCKFS_TOKEN", "of an outer run")
	t.Setenv("LOCKFS_FD", "99")
	t.Setenv("LOCKFS_RUNS", "12:99")
	h := acquiredLock{fd: 5, path: "/l/a", mode: queue.PR, token: 7}
	always := fmt.Sprintf("LOCKFS_PATH=/l/a LOCKFS_TOKEN=7 LOCKFS_MODE=PR LOCKFS_RUNS=12:99 %d:5", os.Getpid())
	for _, c := range []struct {
		inherits bool
		want     string
	}{{true, always + " LOCKFS_FD=5"}, {false, always}} {
		var ours []string
		for _, s := range (&options{closeInChild: !c.inherits}).commandEnvironment(h) {
			if strings.HasPrefix(s, "LOCKFS_") {
				ours = append(ours, s)
			}
		}
		if got := strings.Join(ours, " "); got != c.want {
			t.Errorf("LOCKFS_ variables = %q, want %q", got, c.want)
		}
	}
}

func TestLockErrorExitCodes(t *testing.T) {
	for _, c := range []struct {
		w    WaitFlags
		err  error
		code int
	}{
		{WaitFlags{NoWait: true, ConflictCode: 1}, unix.EAGAIN, 1},
		{WaitFlags{ConflictCode: 1}, unix.ETIMEDOUT, 1},
		{WaitFlags{ConflictCode: 9}, unix.ETIMEDOUT, 9},
		{WaitFlags{ConflictCode: 9}, unix.EDEADLK, exit.Refused},
		{WaitFlags{ConflictCode: 1}, unix.EIO, exit.Lost},
	} {
		err := c.w.Error("run", "/l/a", c.err)
		if exit.Code(err) != c.code {
			t.Errorf("%+v, %v: exit code = %d (%v), want %d", c.w, c.err, exit.Code(err), err, c.code)
		}
		if c.w.NoWait && !errors.As(err, new(exit.Status)) {
			t.Errorf("a failed try-lock returned %v, want only an exit status", err)
		}
	}
}

// The manual leaves the list of options to the help; see TestGroupedHelpLeavesNothingUngrouped.
func TestManualHasEveryVariable(t *testing.T) {
	page, err := os.ReadFile("../../manual/running.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, variable := range new(options).commandEnvironment(acquiredLock{slot: 1}) {
		name, _, _ := strings.Cut(variable, "=")
		isSetByRun := strings.HasPrefix(name, "LOCKFS_") && os.Getenv(name) == ""
		if isSetByRun && !regexp.MustCompile("`"+name+"[` ]").Match(page) {
			t.Errorf("running.md does not have %s", name)
		}
	}
}

func TestParseSignal(t *testing.T) {
	for _, s := range []string{"USR1", "SIGUSR1", "usr1", "10"} {
		if sig, ok := parseSignal(s); !ok || sig != unix.SIGUSR1 {
			t.Errorf("parseSignal(%q) = %v, %v; want SIGUSR1", s, sig, ok)
		}
	}
	for _, s := range []string{"", "0", "65", "-1", "NOSUCH"} {
		if sig, ok := parseSignal(s); ok {
			t.Errorf("parseSignal(%q) = %v, want it rejected", s, sig)
		}
	}
}
