package apps

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// followAllInGo prints each state of a directory as "[KEY=VALUE KEY=VALUE]" or "none", like
// members.py and members.mjs.
//
// Arguments: values|members
func followAllInGo(locks *client.Locks, args []string) (err error) {
	if args[0] == "values" {
		err = printStates(locks.WatchAll(context.Background()), func(value []byte) []byte { return value })
	} else {
		err = printStates(locks.ObserveAll(context.Background()), func(m client.Leader) []byte { return m.Value })
	}
	return err
}

func printStates[T any](states func(func(map[string]T, error) bool), valueOf func(T) []byte) error {
	for state, err := range states {
		if err != nil {
			return err
		}
		if state == nil {
			fmt.Println("none")
			continue
		}
		var words []string
		for _, key := range slices.Sorted(maps.Keys(state)) {
			words = append(words, fmt.Sprintf("%s=%s", key, valueOf(state[key])))
		}
		fmt.Println(words)
	}
	return nil
}

// registerInGo keeps leading a key with the value "up", which makes it count as a member.
//
// Arguments: KEY
func registerInGo(locks *client.Locks, args []string) error {
	return locks.LeadWithTTL(context.Background(), args[0], time.Minute, func(ctx context.Context, l *client.KeyLock) error {
		err := l.SetValue([]byte("up"))
		for err == nil {
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
			err = l.Renew(ctx, 0)
		}
		return err
	})
}

// memberPrograms returns the program of each language that has the commands follow-all and register.
func memberPrograms(t *testing.T) map[string]string {
	needPrograms(t, "python3", "node")
	return map[string]string{
		"python":  python() + " " + top + "/tests/e2e/apps/python/members.py sync",
		"asyncio": python() + " " + top + "/tests/e2e/apps/python/members.py async",
		"node":    "node " + top + "/tests/e2e/apps/node/members.mjs",
		"go":      "$C client",
	}
}

// directoryFollowers run follow-all in each language.
type directoryFollowers struct {
	t    *testing.T
	logs map[string]string // the output file of each language
}

func startDirectoryFollowers(t *testing.T, shell *harness.Shell, keys, subject string) directoryFollowers {
	f, dir := directoryFollowers{t: t, logs: map[string]string{}}, t.TempDir()
	for name, program := range memberPrograms(t) {
		f.logs[name] = filepath.Join(dir, name)
		writeFile(t, f.logs[name], "")
		shell.MustRun(fmt.Sprintf("%s follow-all %s %s >>%s 2>&1 &", program, keys, subject, f.logs[name]))
	}
	return f
}

// states returns the complete lines that one program has printed since "ready".
func (f directoryFollowers) states(name string) []string {
	text := strings.TrimPrefix(readFile(f.t, f.logs[name]), "ready\n")
	lines := strings.Split(text, "\n")
	return lines[:len(lines)-1]
}

// await waits until this is the latest state of every program.
func (f directoryFollowers) await(want string) {
	f.t.Helper()
	for name := range f.logs {
		harness.WaitUntil(f.t, 2*time.Minute, name+" prints "+want, func() (string, bool) {
			states := f.states(name)
			return strings.Join(states, "\n"), len(states) > 0 && states[len(states)-1] == want
		})
	}
}

// takeStates returns what each program has printed since the last call. The programs must be idle.
func (f directoryFollowers) takeStates() map[string][]string {
	taken := map[string][]string{}
	for name, log := range f.logs {
		taken[name] = f.states(name)
		writeFile(f.t, log, "")
	}
	return taken
}

func TestDirectoryFollowersSeeEachKindOfChange(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL})
	writer, daemon := c.Hosts[0].Shell(t), c.Hosts[1]
	values := startDirectoryFollowers(t, daemon.Shell(t), "$M/app/keys", "values")
	members := startDirectoryFollowers(t, daemon.Shell(t), "$M/app/keys", "members")

	const register = "exec 9<>$M/app/keys/m && $BIN value 9 --set "
	for _, step := range []struct{ name, script, values, members string }{
		{"a missing directory", "true", "[]", "[]"},
		{"a first commit", "test ! -e $M/app && mkdir -p $M/app/keys && $BIN commit $M/app/keys a=1 b=1", "[a=1 b=1]", "[]"},
		{"a reader of a setting", "cat $M/app/keys/a@pr && ! getfattr -n user.lockfs.ephemeral $M/app/keys", "[a=1 b=1]", "[]"},
		{"a member", register + "one", "[a=1 b=1 m=one]", "[m=one]"},
		{"a reload", "", "[a=1 b=1 m=one]", "[m=one]"},
		{"a member's new value", "$BIN value 9 --set two", "[a=1 b=1 m=two]", "[m=two]"},
		{"a member that leaves", "exec 9>&-", "[a=1 b=1 m=two]", "[]"},
		{"a holder that has not written", "exec 9<>$M/app/keys/m && rm $M/app/keys/b", "[a=1 m=two]", "[]"},
		{"a swap", "exec 9>&- && mkdir $M/new && printf 2 >$M/new/a && mv $M/app/keys $M/old && mv $M/new $M/app/keys", "[a=2]", "[]"},
		{"a member after the swap", register + "three", "[a=2 m=three]", "[m=three]"},
		{"a deletion", "exec 9>&- && $BIN run $M/app/keys/m true && rm -r $M/app/keys", "[]", "[]"},
		{"names of keys and of none", "mkdir $M/app/keys && cd $M/app/keys && printf 1 >a%3Ab && printf 2 >a:b && printf 3 >c:d && cd /",
			"[a:b=1 c:d=3]", "[]"},
		{"a swap of the parent", "mkdir -p $M/next/keys && printf 4 >$M/next/keys/a && mv $M/app $M/former && mv $M/next $M/app", "[a=4]", "[]"},
		{"a member after that", register + "four", "[a=4 m=four]", "[m=four]"},
	} {
		t.Log(step.name)
		if step.script == "" {
			daemon.TakeOver()
		} else {
			writer.MustRun(step.script)
		}
		values.await(step.values)
		members.await(step.members)
	}
	for _, f := range []directoryFollowers{values, members} {
		for name, states := range f.takeStates() {
			hasRepetition := len(slices.Compact(slices.Clone(states))) != len(states)
			if hasRepetition || slices.Contains(states, "none") {
				t.Errorf("%s printed %q, want no repetition and no outage", name, states)
			}
		}
	}

	writer.MustRun("exec 9>&- && rm $M/app/keys/a && $BIN run $M/app/keys/m true && rm $M/app/keys/m")
	values.await("[]")
	values.takeStates()
	writer.MustRun("for n in $(seq 30); do $BIN commit $M/app/keys a=$n b=$n; done")
	values.await("[a=30 b=30]")
	for name, states := range values.takeStates() {
		for _, state := range states {
			var a, b int
			if _, err := fmt.Sscanf(state, "[a=%d b=%d]", &a, &b); err != nil || a != b {
				t.Errorf("during a burst of commits, %s printed %s, want equal values", name, state)
			}
		}
	}
}

func TestDirectoryFollowersWorkAtAMountPoint(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	members := startDirectoryFollowers(t, shell, "$M", "members")
	members.await("[]")
	shell.MustRun("exec 9<>$M/m && $BIN value 9 --set up")
	members.await("[m=up]")
}

func TestMembersStayListedThroughOutages(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL})
	voter, daemon := c.Hosts[0], c.Hosts[1]
	defer voter.Continue()
	defer daemon.Continue()
	shell := daemon.Shell(t)
	for name, program := range memberPrograms(t) {
		shell.MustRun(fmt.Sprintf("%s register $M/web %s >>$T/members 2>&1 &", program, name))
	}
	const survivors, everybody = "[asyncio=up go=up node=up python=up]", "[asyncio=up ghost=up go=up node=up python=up]"
	members := startDirectoryFollowers(t, shell, "$M/web", "members")
	values := startDirectoryFollowers(t, shell, "$M/web", "values")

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
		{"lost quorum", func() { voter.Pause(t) }, voter.Continue},
	} {
		t.Log(outage.name)
		shell.MustRun("$C client register $M/web ghost >>$T/members 2>&1 & ghost=$!; disown")
		members.await(everybody)
		members.takeStates()

		outage.begin()
		members.await("none")
		values.await("none")
		shell.MustRun("kill -KILL $ghost")
		outage.end()
		members.await(survivors)
		values.await(survivors)
		for name, states := range members.takeStates() {
			states = slices.Compact(states) // the programs print no tokens
			// A registered member leaves if its host misses a whole TTL, so only the holders are certain.
			hasHolders := len(states) >= 3 && strings.Contains(states[1], "ghost=up go=up")
			if !hasHolders || states[0] != "none" {
				t.Errorf("through a %s, %s printed %q, want none, and then the former members", outage.name, name, states)
			}
		}
	}
}

func TestFollowerThatStartsDuringAnOutageWaitsForTheMembers(t *testing.T) {
	t.Parallel()
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	shell := d.Shell(t)
	shell.MustRun("mkdir $M/web && printf 1 >$M/web/setting")
	d.Terminate()
	d.WaitExit(time.Minute)
	members := startDirectoryFollowers(t, shell, "$M/web", "members")
	values := startDirectoryFollowers(t, shell, "$M/web", "values")
	members.await("none")

	d.Start()
	values.await("[setting=1]")
	// Each follower reads the directory as soon as it has a stream.
	for _, pid := range strings.Fields(shell.MustRun("jobs -p")) {
		shell.WaitUntil("ls -l /proc/" + pid + "/fd | grep -q '/web/.lock@nl,follow='")
	}
	shell.MustRun("exec 9<>$M/web/m && $BIN value 9 --set up")
	members.await("[m=up]")
	for name, states := range members.takeStates() {
		if want := []string{"none", "[m=up]"}; !slices.Equal(states, want) {
			t.Errorf("%s printed %q, want %q", name, states, want)
		}
	}
}

func TestDirectoryFollowersExplainWhatTheyCannotFollow(t *testing.T) {
	t.Parallel()
	programs := memberPrograms(t)
	d := harness.Start(t, "lock")
	// A NUL takes four bytes in the list.
	d.MustRunScript(t, `touch $M/file; mkdir -m 700 $M/private; mkdir $M/large; cd $M/large
for n in $(seq 65); do head -c 65536 /dev/zero >$n; done`)

	for _, problem := range []struct {
		user, dir string
		want      []string
	}{
		{"", "file", []string{"not a directory; a file is in the place of the directory"}},
		{"", "file/below", []string{"not a directory; a file is in the place of the directory"}},
		{"", "large", []string{"exceed 16 MiB"}},
		{asMember(1000), "private", []string{"this user cannot list the directory", "has mode 0700"}},
	} {
		for name, program := range programs {
			for _, subject := range []string{"values", "members"} {
				if problem.dir == "large" && subject == "members" {
					continue // it has none
				}
				r := d.RunScript(t, fmt.Sprintf("%s%s follow-all $M/%s %s", problem.user, program, problem.dir, subject), 0)
				for _, want := range problem.want {
					if r.Code != 1 || strings.Count(r.Out, "\n") != 2 || !strings.Contains(r.Out, want) {
						t.Errorf("for the %s of %s, %s exited with %d and printed %q, want only an error with %q",
							subject, problem.dir, name, r.Code, r.Out, want)
					}
				}
			}
		}
	}
}

func TestPythonFollowsDirectories(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_members.py")
}

func TestNodeFollowsDirectories(t *testing.T) {
	t.Parallel()
	runNodeTests(t, "members.test.mjs")
}
