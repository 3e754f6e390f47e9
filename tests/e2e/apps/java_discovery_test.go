package apps

// These tests cover the followers and the members of the Java package.

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// A javaDiscovery is a running command of java/Discovery.java.
type javaDiscovery struct {
	t   *testing.T
	log string
	pid string
}

func startJavaDiscovery(t *testing.T, shell *harness.Shell, command string) javaDiscovery {
	t.Helper()
	p := javaDiscovery{t: t, log: filepath.Join(t.TempDir(), "log")}
	writeFile(t, p.log, "")
	p.pid = shell.MustRun(fmt.Sprintf("%s %s >>%s 2>&1 & printf %%s $!; disown", java(t, "Discovery"), command, p.log))
	return p
}

func (p javaDiscovery) lines() []string {
	lines := strings.Split(readFile(p.t, p.log), "\n")
	return lines[:len(lines)-1]
}

// await waits until this is the program's latest line.
func (p javaDiscovery) await(want string) {
	p.t.Helper()
	harness.WaitUntil(p.t, 2*time.Minute, "Java prints "+want, func() (string, bool) {
		lines := p.lines()
		return strings.Join(lines, "\n"), len(lines) > 0 && lines[len(lines)-1] == want
	})
}

func (p javaDiscovery) mustNotHaveRepeated() {
	p.t.Helper()
	if lines := p.lines(); len(slices.Compact(slices.Clone(lines))) != len(lines) {
		p.t.Errorf("Java printed %q, want no state twice in a row", lines)
	}
}

func TestJavaDiscoveryWorksAlikeOnAMountAndInTheStandIn(t *testing.T) {
	t.Parallel()
	for _, check := range []string{"values", "leaders", "members", "names"} {
		t.Run(check, func(t *testing.T) {
			t.Parallel()
			runJavaCheck(t, "DiscoveryRules", check)
		})
	}
}

func TestJavaDiscoveryFollowsADirectoryByItsName(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	all := startJavaDiscovery(t, shell, "watch-all $M/app/keys")
	one := startJavaDiscovery(t, shell, "watch $M/app/keys a:b")

	for _, step := range []struct{ name, script, all, one string }{
		{"a missing directory", "true", "{}", "[]"},
		{"a file of no key", "test ! -e $M/app && mkdir -p $M/app/keys && printf 1 >$M/app/keys/a:b", "{a:b=1}", "[]"},
		{"the key's own file", "printf 2 >$M/app/keys/a%3Ab", "{a:b=2}", "[2]"},
		{"a reload", "", "{a:b=2}", "[2]"},
		{"its removal", "rm $M/app/keys/a%3Ab", "{a:b=1}", "[]"},
		{"a swap", "mkdir $M/new && printf 3 >$M/new/a%3Ab && mv $M/app/keys $M/old && mv $M/new $M/app/keys", "{a:b=3}", "[3]"},
		{"a deletion", "rm -r $M/app", "{}", "[]"},
	} {
		t.Log(step.name)
		if step.script == "" {
			d.TakeOver()
		} else {
			shell.MustRun(step.script)
		}
		all.await(step.all)
		one.await(step.one)
	}
	all.mustNotHaveRepeated()
	one.mustNotHaveRepeated()
}

func TestJavaDiscoveryFollowsALinkToItsNewTarget(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("mkdir $M/one $M/two && printf 1 >$M/one/a && printf 2 >$M/two/a && ln -s $M/one $T/link")
	values := startJavaDiscovery(t, shell, "watch-all $T/link")
	values.await("{a=1}")
	shell.MustRun("ln -sfn $M/two $T/link")
	values.await("{a=2}")
}

func TestJavaDiscoveryObservesLeadersOnOtherHosts(t *testing.T) {
	t.Parallel()
	campaign := java(t, "Client") + " announce $M/leaders job:1 %s >>$T/campaigns 2>&1 & pid=$!; disown"
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 3, Voters: 1})
	first, second, daemon := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t), c.Hosts[2]
	leaders := startJavaDiscovery(t, daemon.Shell(t), "observe $M/leaders job:1")
	leaders.await("none")

	first.MustRun(fmt.Sprintf(campaign, "one"))
	leaders.await("[one@a]")
	second.MustRun(fmt.Sprintf(campaign, "two"))
	first.WaitUntil(`[ "$(getfattr --only-values -n user.lockfs.waiters $M/leaders/job%3A1)" = 1 ]`)
	first.MustRun("kill -KILL $pid")
	leaders.await("[two@b]")

	daemon.Terminate()
	daemon.WaitExit(time.Minute)
	leaders.await("none")
	daemon.Start()
	leaders.await("[two@b]")

	second.MustRun("kill -KILL $pid")
	leaders.await("none")
	first.MustRun("exec 9<>$M/leaders/job%3A1@ex,create")
	leaders.await("[@a]")

	leaders.mustNotHaveRepeated()
	if lines := leaders.lines(); slices.Contains(lines, "[one@b]") || slices.Contains(lines, "[two@a]") {
		t.Errorf("Java printed %q, want no leader with its predecessor's value", lines)
	}
}

func TestJavaDiscoveryOutlastsRestartsOfItsDaemon(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL})
	other, daemon := c.Hosts[0].Shell(t), c.Hosts[1]
	shell := daemon.Shell(t)
	member := startJavaDiscovery(t, shell, "register $M/web m up")
	members := startJavaDiscovery(t, shell, "observe-all $M/web")
	setting := startJavaDiscovery(t, shell, "watch $M/web setting")
	members.await("{m=up@b}")

	stop := func() {
		daemon.Terminate()
		daemon.WaitExit(time.Minute)
	}
	for i, endDaemon := range []func(){stop, daemon.Kill} {
		endDaemon()
		members.await("none")
		setting.await("none")
		for _, p := range []javaDiscovery{member, members, setting} {
			shell.WaitUntil("! ls -l /proc/" + p.pid + "/fd | grep -q '[.]lock@'")
		}
		other.MustRun(fmt.Sprintf("printf %d >$M/web/setting", i))

		daemon.Start()
		setting.await(fmt.Sprintf("[%d]", i))
		members.await("{m=up@b}")
		shell.WaitUntil("ls -l /proc/" + member.pid + "/fd | grep -q member=")
		other.WaitUntil("grep name=m $M/web/.lock@nl,values | grep -qv away=1")
	}
	setting.mustNotHaveRepeated()

	shell.MustRun("kill -KILL " + member.pid)
	members.await("{}")
}

// A member that is only a holder ends with its daemon, and needs a moment to return.
func TestJavaDiscoveryKeepsAMissingHolderAfterARestart(t *testing.T) {
	t.Parallel()
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	shell := d.Shell(t)
	shell.MustRun("mkdir $M/web")
	holder := d.Shell(t)
	holder.MustRun("exec 9<>$M/web/old@ex,create,notice && $BIN value 9 --set 1")
	members := startJavaDiscovery(t, shell, "observe-all $M/web")
	members.await("{old=1@a}")

	d.Terminate()
	d.WaitExit(time.Minute)
	holder.Kill()
	members.await("none")
	d.Start()
	shell.MustRun("exec 9<>$M/web/new@ex,create && $BIN value 9 --set 2")
	members.await("{new=2@a, old=1@a}")
}

func TestJavaDiscoveryClosesWhileTheDaemonIsFrozen(t *testing.T) {
	t.Parallel()
	daemon := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL}).Hosts[1]
	shell := daemon.Shell(t)
	isFrozen := filepath.Join(t.TempDir(), "frozen")
	program := startJavaDiscovery(t, shell, "frozen $M/web "+isFrozen)
	program.await("ready")
	daemon.Pause(t)
	writeFile(t, isFrozen, "")
	program.await("closed")
	daemon.Continue()
	program.await("resumed")
	shell.WaitUntil("! grep -qs '^State:.[^Z]' /proc/" + program.pid + "/status")
}

func TestJavaDiscoveryExplainsWhatItCannotFollow(t *testing.T) {
	t.Parallel()
	program := java(t, "Discovery")
	d := harness.Start(t, "lock")
	d.MustRunScript(t, "touch $M/file; mkdir -m 700 $M/private")

	for _, problem := range []struct{ user, dir, want string }{
		{"", "file", "a file is in the place of the directory"},
		{"", "file/below", "a file is in the place of the directory"},
		{asMember(1000), "private", "this user cannot list the directory; " + d.LockMount + "/private has mode 0700"},
	} {
		r := d.RunScript(t, problem.user+program+" watch-all $M/"+problem.dir, 0)
		if r.Code != 1 || !strings.Contains(r.Out, problem.want) {
			t.Errorf("for %s, Java exited with %d and printed %q, want an error with %q", problem.dir, r.Code, r.Out, problem.want)
		}
	}
}
