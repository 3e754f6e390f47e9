package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A valuesFollower is a shell that reads $M/web/.lock@nl,values only after an event. It hangs if the
// text changes without one, or if the read after the last event misses the change.
type valuesFollower struct{ *harness.Shell }

func followValues(t *testing.T, d *harness.Daemon) valuesFollower {
	f := valuesFollower{d.Shell(t)}
	f.WaitUntil("test -d $M/web")
	f.MustRun(`exec 8<$M/web/.lock@events
		read_members() { members=$(sed -n 's/.* name=\([^ ]*\) .* host=\([^ ]*\) .* data=/\1@\2=/p' $M/web/.lock@nl,values | xargs); }
		read_members`)
	return f
}

// awaitMembers waits until the members are the given ones, each in the form NAME@HOST=VALUE.
func (f valuesFollower) awaitMembers(want string) {
	f.MustRun(fmt.Sprintf(`while [ "$members" != %q ] && read -r _ <&8; do read_members; done; [ "$members" = %[1]q ]`, want))
}

// startMember starts a shell that holds a name in $M/web, and has set its value.
func startMember(t *testing.T, d *harness.Daemon, name, value string) *harness.Shell {
	s := d.Shell(t)
	s.WaitUntil("test -d $M/web")
	s.MustRun(fmt.Sprintf("exec 9<>$M/web/%s; $BIN value 9 --set %s", name, value))
	return s
}

func TestFollowerOfValuesHearsOfEveryChange(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	a, b := c.Hosts[0], c.Hosts[1]
	admin := a.Shell(t)
	admin.MustRun("mkdir $M/web")
	follower := followValues(t, c.Hosts[2])

	one := startMember(t, a, "one", "80")
	two := startMember(t, b, "two", "81")
	three := startMember(t, c.Hosts[2], "three", "82")
	follower.awaitMembers("one@a=80 three@c=82 two@b=81")
	line := follower.MustRun("grep name=one $M/web/.lock@nl,values")
	if token := strings.TrimSpace(one.MustRun("cat $M/web/one@token")); ioc.Field(line, "token") != token || ioc.Field(line, "pid") != fmt.Sprint(one.PID()) {
		t.Errorf("the line is %q, want token %s and process %d", line, token, one.PID())
	}

	t.Log("a member closes its file, which changes nothing in the tree")
	three.MustRun("exec 9<&-")
	follower.awaitMembers("one@a=80 two@b=81")

	t.Log("a member is killed while its replacement waits on the same host")
	replacement := b.Shell(t)
	granted := replacement.Start("exec 9<>$M/web/two")
	admin.WaitUntil("grep -q waiters=1 $M/web/two@nl,status")
	two.Kill()
	granted.Wait()
	follower.awaitMembers("one@a=80")
	replacement.MustRun("$BIN value 9 --set 91")
	follower.awaitMembers("one@a=80 two@b=91")

	t.Log("the daemons of the follower and of a member are reloaded")
	follower.MustRun("exec 7<$M/web/.lock@nl,values; before=$(cat $M/web/.lock@nl,values); read -r header <&7")
	b.TakeOver()
	c.Hosts[2].TakeOver()
	follower.MustRun(`[ "$(cat $M/web/.lock@nl,values)" = "$before" ]`)

	t.Log("a member leaves while a hold waits")
	held := admin.Start("$BIN hold $M/web/one")
	one.WaitUntil("grep -q waiters=1 $M/web/one@nl,status")
	one.MustRun("exec 9<&-")
	held.Wait()
	follower.awaitMembers("two@b=91")
	follower.MustRun(`[ "$(echo "$header"; cat <&7)" = "$before" ]`) // the text from before the reload

	t.Log("a member is revoked")
	admin.MustRun("$BIN hold --release $M/web/one; $BIN revoke $M/web/two")
	follower.awaitMembers("")

	t.Log("the directory is swapped")
	admin.MustRun("mkdir $M/next; echo new >$M/next/setting")
	admin.WaitUntil("mv $M/web $M/former")
	admin.MustRun("mv $M/next $M/web")
	follower.MustRun("grep -q '^renamed .* path=/web ' <&8")
	follower.WaitUntil(`grep -q 'name=setting .* data=new\\012$' $M/web/.lock@nl,values`)
}

func TestPartitionedHostLeavesTheValuesAndCannotReadThem(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl, Network: true})
	lost := c.OtherHosts(c.Leader())[0]
	stays := c.OtherHosts(lost)[0]
	c.Hosts[stays].MustRunScript(t, "mkdir $M/web")
	follower := followValues(t, c.Hosts[stays])
	startMember(t, c.Hosts[lost], "one", "80")
	follower.awaitMembers("one@" + harness.HostName(lost) + "=80")

	c.Network.CutLink(lost)
	follower.awaitMembers("")
	follower.MustRun("grep -q 'name=one .* data=80$' $M/web/.lock@nl,values")
	if out := c.Hosts[lost].Shell(t).MustExit(1, "LC_ALL=C cat $M/web/.lock@nl,values"); !strings.Contains(out, "Input/output error") {
		t.Errorf("without a lease, cat prints %q", out)
	}
}

func TestSettingsAreNeverTornAndAHoldBlocksNoReader(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	writer, reader := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	writer.MustRun("mkdir $M/settings; $BIN commit $M/settings {a,b,c,d,e}=0")
	reader.WaitUntil("test -s $M/settings/e")

	const last = 60
	reader.MustRun(`read_settings() { settings=$(sed -n 's/.* data=//p' $M/settings/.lock@nl,values | xargs); }`)
	reads := reader.Start(fmt.Sprintf(`until read_settings; echo "$settings"; [ "${settings%%%% *}" = %d ]; do :; done`, last))
	writer.MustRun(fmt.Sprintf("for i in {1..%d}; do $BIN commit $M/settings {a,b,c,d,e}=$i; done; $BIN hold $M/settings/c", last))
	for line := range strings.Lines(reads.Wait().Out) {
		first, _, _ := strings.Cut(line, " ")
		if want := strings.Repeat(first+" ", 4) + first + "\n"; line != want {
			t.Errorf("the settings were %q", line)
		}
	}

	reader.MustExit(1, "cat $M/settings/c@pr,wait=0")
	if got := reader.MustRun(`read_settings; echo "$settings"`); strings.TrimSpace(got) != "60 60 60 60 60" {
		t.Errorf("under the hold, the settings are %q", got)
	}
}

func TestSyncReadOfValuesWaitsForTheLog(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	writer, reader := hosts[0].Shell(t), hosts[1].Shell(t)
	writer.MustRun("mkdir $M/settings; printf old >$M/settings/a")
	reader.WaitUntil("grep -q data=old $M/settings/.lock@nl,values")

	hosts[1].HoldLog()
	writer.MustRun("printf new >$M/settings/a")
	reader.MustRun("grep -q data=old $M/settings/.lock@nl,values")
	read := reader.Start("dd if=$M/settings/.lock@nl,values iflag=sync status=none")
	read.MustWait(ttl / 20)
	hosts[1].RestoreLog()
	if out := read.Wait().Out; !strings.Contains(out, "data=new") {
		t.Errorf("with O_SYNC, the text is %q", out)
	}
}

func TestReadingValuesChangesNothing(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun(`mkdir $M/keys $M/plain $T/part; $BIN commit $M/keys a=1; setfattr -n user.lockfs.ephemeral -v 1 $M/keys; touch $M/file
		exec 8<$M/.lockfs/events`)

	s.MustRun("grep -q 'name=a .* data=1$' $M/keys/.lock@nl,values")
	s.MustRun(`unshare --mount sh -c "mount --bind $M/keys $T/part && grep -q name=a $T/part/.lock@nl,values"`)
	s.MustRun(`[ "$(cat $M/plain/.lock@nl,values)" = "directory values=0" ]`)
	for command, want := range map[string]string{
		"cat $M/missing/.lock@nl,values":   "No such file",
		"cat $M/file/.lock@nl,values":      "Not a directory",
		"cat $M/file@nl,values":            "Not a directory",
		"cat $M/plain@nl,values,create":    "Invalid argument",
		"tee $M/plain/.lock@nl,values <&-": "not permitted",
	} {
		if out := s.MustExit(1, "LC_ALL=C "+command); !strings.Contains(out, want) {
			t.Errorf("%s prints %q, want %q", command, out, want)
		}
	}

	s.MustExit(1, "getfattr -n user.lockfs.ephemeral $M/plain")
	if event := s.MustRun("mkdir $M/marker; grep -m 1 -v ^released <&8"); !strings.Contains(event, "path=/marker") {
		t.Errorf("the reads have caused the event %q", event)
	}
}
