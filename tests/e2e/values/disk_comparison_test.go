package values

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// These tests run generated commands with their output in a file, first on a local disk and then on a
// mount. If a command exits with a status below 128, a reader must immediately get what the disk has.
// If it is killed, the old value must stay. Until it ends, a reader must get the old value.

func TestRedirectionsMatchADisk(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "dash", "python3")
	newComparison(t).run(harness.Rounds(120), slices.Concat(shellLaunchers("bash", "dash"), pythonLaunchers()))
}

func TestRedirectionsOfOtherProgramsMatchADisk(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "busybox", "zsh", "mksh", "node")
	newComparison(t).run(harness.Rounds(300), slices.Concat(shellLaunchers("busybox sh", "zsh -f", "mksh"), nodeLaunchers()))
}

func TestRedirectionsMatchADiskThroughReloads(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "dash", "python3")
	c := newComparison(t)
	c.halfway = c.writer.TakeOver
	c.run(harness.Rounds(60), slices.Concat(shellLaunchers("bash", "dash"), pythonLaunchers()))
}

// The container has its own PID namespace and /proc, and its first process outlives the commands.
func TestRedirectionsInAContainerMatchADisk(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "dash", "python3")
	c := newComparison(t)
	c.shell.MustRun("exec unshare --pid --fork --mount-proc --kill-child bash --norc --noprofile")
	c.run(harness.Rounds(100), slices.Concat(shellLaunchers("bash", "dash"), pythonLaunchers()))
}

// This test replaces /dev/fuse, so it cannot run in parallel with others.
func TestRedirectionsWithoutRootMatchADisk(t *testing.T) {
	fixture.NeedRoot(t)
	fixture.NeedPrograms(t, "dash", "python3", "fusermount3")
	asNobody := []string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, CommandPrefix: asNobody})
	d.MustRunScript(t, `chown 65534:65534 $T $M
		mkdir $T/dev; mount -t tmpfs tmpfs $T/dev; mknod -m 666 $T/dev/fuse c 10 229; mount --bind $T/dev/fuse /dev/fuse`)
	t.Cleanup(func() { d.RunScript(t, `umount -l /dev/fuse; umount -l $T/dev`, 0) })
	d.Start()

	c := &comparison{t: t, writer: d, reader: d, shell: d.ShellAs(t, "nobody")}
	c.shell.MustRun("PATH=/usr/bin:/bin")
	c.run(harness.Rounds(100), slices.Concat(shellLaunchers("bash", "dash"), pythonLaunchers()))
}

type comparison struct {
	t              *testing.T
	writer, reader *harness.Daemon
	shell          *harness.Shell
	halfway        func() // runs while a command on the mount pauses; may be nil
}

func newComparison(t *testing.T) *comparison {
	hosts := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1}).Hosts
	return &comparison{t: t, writer: hosts[1], reader: hosts[0], shell: hosts[1].Shell(t)}
}

// An observation is what a reader sees of a command.
type observation struct {
	status         int
	halfway, after string
}

func (c *comparison) run(count int, launchers []launcher) {
	random := rand.New(rand.NewPCG(effort.Seed(c.t), uint64(count)))
	c.shell.MustRun(`export TMP=$T/comparison; export SCRIPT=$TMP/script; mkdir $TMP; mkfifo $TMP/{paused,resume,started}`)
	for i := range count {
		cmd := generateCommand(random, launchers)
		if problem := c.compare(cmd, "f"+strconv.Itoa(i)); problem != "" {
			c.t.Errorf("%s\nlauncher: %s\nnew file: %v\nbody:\n%s", problem, cmd.line, cmd.isNewFile, cmd.body)
		}
	}
}

// compare returns "" if the command has the promised result.
func (c *comparison) compare(cmd command, name string) (problem string) {
	fixture.Must(c.t, os.WriteFile(c.writer.Dir+"/comparison/script", []byte(cmd.body+"\n"), 0o644))
	want := c.observe(cmd, "$TMP/"+name, "$TMP/"+name, nil)
	copyOnReader := c.reader.LockMount + "/" + name
	got := c.observe(cmd, "$M/"+name, copyOnReader, c.halfway)
	validity := c.shell.MustRun("getfattr --absolute-names --only-values -n user.lockfs.valid " + copyOnReader + "; echo")
	isValid := strings.TrimSpace(validity) == "1"

	old := "old\n"
	if cmd.isNewFile {
		old = ""
	}
	isKilled := want.status >= 128
	switch {
	case got.status != want.status:
		return fmt.Sprintf("exit status = %d, want %d", got.status, want.status)
	case got.halfway != old:
		return fmt.Sprintf("value in the middle of the command = %q, want %q", got.halfway, old)
	case !isKilled && got.after != want.after:
		return fmt.Sprintf("value after status %d = %q, want %q", got.status, got.after, want.after)
	case isKilled && got.after != old && (!cmd.hidesStatus || got.after != want.after):
		return fmt.Sprintf("value after a kill = %q, want %q", got.after, old)
	case isValid == (isKilled || cmd.killsWriter):
		return fmt.Sprintf("after status %d, the value's validity is %v", got.status, isValid)
	}
	return ""
}

func (c *comparison) observe(cmd command, path, readersPath string, halfway func()) (o observation) {
	if !cmd.isNewFile {
		c.shell.MustRun("echo old >" + path)
	}
	c.shell.MustRun(`FILE=` + path + ` BODY=$(<$SCRIPT) ` + cmd.line + ` </dev/null &>/dev/null & job=$!; disown -h
		read -r _ <$TMP/paused; sync $(dirname ` + readersPath + `)`)
	o.halfway = c.shell.MustRun("cat " + readersPath)
	if halfway != nil {
		halfway()
	}

	report := c.shell.MustRun(`echo >$TMP/resume; status=0; wait $job 2>/dev/null || status=$?; echo $status; cat ` + readersPath)
	status, after, _ := strings.Cut(report, "\n")
	o.status, _ = strconv.Atoi(status)
	o.after = after
	c.shell.MustRun(`if [ -e $TMP/server ]; then kill $(<$TMP/server); rm $TMP/server; fi; sync $(dirname ` + readersPath + `)`)
	return o
}
