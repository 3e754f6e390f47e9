package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestInotify checks that inotify(7) on one host reports the changes that other hosts make.
func TestInotify(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}})
	t.Run("events", func(t *testing.T) { testEventKinds(t, c) })
	t.Run("disk", func(t *testing.T) { testEventsAsOnDisk(t, c) })
	t.Run("self", func(t *testing.T) { testEventsOfWatchedFile(t, c) })
	t.Run("markers", func(t *testing.T) { testEmptyMarkers(t, c) })
	t.Run("once", func(t *testing.T) { testEventsArriveOnce(t, c) })
	t.Run("moving", func(t *testing.T) { testWatchedDirectoryAndLink(t, c) })
	t.Run("overtaken", func(t *testing.T) { testOvertakenEvents(t, c) })
	t.Run("lagging", func(t *testing.T) { testEventsOfLaggingHost(t, c) })
	t.Run("links", func(t *testing.T) { testEventsOfHardLinks(t, c) })
	t.Run("unseen", func(t *testing.T) { testUnwatchedDirectoryIsFree(t, c) })
	t.Run("locks", func(t *testing.T) { testLockNoticesAsAttrib(t, c) })
	t.Run("latency", func(t *testing.T) { testEventDelay(t, c) })
	t.Run("replaced", func(t *testing.T) { testFollowReplacedFile(t, c) })
	t.Run("late", func(t *testing.T) { testWatchOfReplacedFile(t, c) })
	t.Run("moved", func(t *testing.T) { testMovedUnderProcess(t, c) })
	t.Run("load", func(t *testing.T) { testEventsUnderLoad(t, c) })
	t.Run("killed", func(t *testing.T) { testDaemonKilledUnderWatch(t, c) })
}

// makeDirOnAllHosts creates a directory on the first host and waits until all others show it.
func makeDirOnAllHosts(t *testing.T, c *harness.Cluster, name string) {
	t.Helper()
	c.Hosts[0].MustRunScript(t, `mkdir $M/`+name)
	for _, d := range c.Hosts[1:] {
		harness.WaitUntil(t, limit, "the directory is on all hosts", func() (string, bool) {
			r := d.RunScript(t, `ls -d $M/`+name, 0)
			return r.Out, r.Code == 0
		})
	}
}

// testEventKinds checks that each kind of change produces its inotify events, both on another host
// and in another mount of the same daemon.
func testEventKinds(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "events")
	a, b := c.Hosts[0], c.Hosts[1]
	sh := a.Shell(t)
	watchers := []*inotifyWatcher{
		startInotify(t, b.LockMount+"/events"), startInotify(t, b.PosixMount+"/events"), startInotify(t, a.PosixMount+"/events"),
	}
	for _, step := range []struct {
		command string
		events  []string
	}{
		{`: > $M/events/a`, []string{"CREATE a"}},
		{`echo one > $M/events/a`, []string{"MODIFY a"}},
		{`exec 9<>$M/events/a; $BIN value 9 --set two; exec 9>&-`, []string{"MODIFY a"}},
		{`chmod 600 $M/events/a`, []string{"ATTRIB a"}},
		{`setfattr -n user.color -v red $M/events/a`, []string{"ATTRIB a"}},
		{`mkdir $M/events/d`, []string{"CREATE d"}},
		{`mv $M/events/a $M/events/b`, []string{"MOVED_FROM a", "MOVED_TO b"}},
		{`mv $M/events/b $M/events/d/b`, []string{"MOVED_FROM b"}},
		{`mv $M/events/d/b $M/events/e`, []string{"MOVED_TO e"}},
		{`: > $M/events/f; mv $M/events/e $M/events/f`, []string{"MOVED_FROM e", "MOVED_TO f"}},
		{`mv $M/events/d $M/events/g`, []string{"MOVED_FROM d", "MOVED_TO g"}},
		{`rmdir $M/events/g`, []string{"DELETE g"}},
		{`rm $M/events/f`, []string{"DELETE f"}},
		{`echo x > $M/events/.lock`, []string{"MODIFY .lock"}},
		{`mkdir $M/events/h && setfattr -n user.lockfs.ephemeral -v 1 $M/events/h && exec 9<>$M/events/h/x; exec 9>&-; rmdir $M/events/h`,
			[]string{"CREATE h", "DELETE h"}},
		{`chmod 700 $M/events; chmod 755 $M/events`, []string{"ATTRIB "}},
		{`: > $M/events/last; rm $M/events/last; rmdir $M/events`, []string{"DELETE_SELF "}},
	} {
		sh.MustRun(step.command)
		shown := watchers
		if strings.HasSuffix(step.command, "/.lock") {
			shown = watchers[:1] // the posix view hides a directory's .lock file
		}
		for _, w := range shown {
			w.waitForEvents(t, step.events...)
		}
	}
}

// diskScript makes a series of changes in the directory $d, without pausing between them. It writes
// each file only once, so that the kernel cannot merge any events.
const diskScript = `echo 1 > $d/a; echo 2 > $d/new; mv $d/new $d/a; mkdir $d/sub; mv $d/a $d/sub/a; mv $d/sub/a $d/b
	mv $d/sub $d/dir; rmdir $d/dir; echo 3 > $d/lock; rm $d/lock $d/b; mkdir $d/end`

// testEventsAsOnDisk runs a script on a local disk and in each view. A watcher on another host must
// get the same events as a watcher of the local disk.
func testEventsAsOnDisk(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0], c.Hosts[1]
	events := func(changed, watched string) []string {
		w := startInotify(t, watched)
		a.MustRunScript(t, "d="+changed+"; "+diskScript)
		w.waitForEvents(t, "CREATE end")
		// A renamed directory also gets IN_ATTRIB if the kernel has it cached, so ignore that
		// event.
		return slices.Compact(slices.DeleteFunc(w.Lines(), func(line string) bool { return line == "ATTRIB dir" }))
	}
	disk := t.TempDir()
	want := events(disk, disk)
	for view, mount := range map[string]string{"lock": a.LockMount, "posix": a.PosixMount} {
		makeDirOnAllHosts(t, c, "disk-"+view)
		got, want := events(mount+"/disk-"+view, b.LockMount+"/disk-"+view), want
		if view == "posix" { // IN_CLOSE_WRITE arrives later in this view, so ignore the order
			got, want = slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))
		}
		if !slices.Equal(got, want) {
			t.Errorf("view %s:\n%q\non a disk:\n%q", view, got, want)
		}
	}
}

// testEventsOfWatchedFile checks that a watch on a file, rather than on its directory, reports each
// change to the file. systemd's PathChanged= uses such watches.
func testEventsOfWatchedFile(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "self")
	a, b := c.Hosts[0], c.Hosts[1]
	dir := startInotify(t, b.LockMount+"/self")
	a.MustRunScript(t, `: > $M/self/f; : > $P/self/marker`)
	dir.waitForEvents(t, "CLOSE_WRITE f")
	harness.WaitUntil(t, limit, "the first close", func() (string, bool) { return "", dir.countEvents("CLOSE_WRITE marker") > 0 })
	a.MustRunScript(t, `cd $P/self; made=$(stat -c %y marker); : > marker; test "$(stat -c %y marker)" != "$made"`)
	harness.WaitUntil(t, limit, "the next close", func() (string, bool) { return "", dir.countEvents("CLOSE_WRITE marker") > 1 })

	here, there := startInotify(t, a.LockMount+"/self/f"), startInotify(t, b.PosixMount+"/self/f")
	for _, step := range [][2]string{
		{`$BIN commit $M/self f=1`, "CLOSE_WRITE "},
		{`echo 2 > $M/self/f`, "CLOSE_WRITE "},
		{`echo 3 > $P/self/f`, "CLOSE_WRITE "},
		{`touch $M/self/f`, "CLOSE_WRITE "},
		{`touch $P/self/f`, "CLOSE_WRITE "},
		{`touch -cm $P/self/f`, "MODIFY "},
		{`mv $P/self/f $P/self/g`, "MOVE_SELF "},
		{`ln $P/self/g $P/self/h; mv $P/self/h $P/self/i; rm $P/self/i`, "MOVE_SELF "},
		{`rm $P/self/g`, "DELETE_SELF "},
	} {
		a.MustRunScript(t, step[0])
		here.waitForEvents(t, step[1])
		there.waitForEvents(t, step[1])
	}
}

// testEmptyMarkers checks that opening an empty file for writing and closing it produces a
// CLOSE_WRITE event on another host. If this happens twice in quick succession, the daemon delays
// the second event. A rename of the file, or a reload, must first deliver the delayed event.
func testEmptyMarkers(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "markers")
	a, b := c.Hosts[0], c.Hosts[1]
	w := startInotify(t, b.LockMount+"/markers")
	a.MustRunScript(t, `cp /dev/null $M/markers/copied`)
	w.waitForEvents(t, "CLOSE_WRITE copied")
	a.MustRunScript(t, `: >> $P/markers/appended`)
	w.waitForEvents(t, "CLOSE_WRITE appended")

	a.MustRunScript(t, `: > $M/markers/old`)
	w.waitForEvents(t, "CLOSE_WRITE old")
	a.MustRunScript(t, `cd $M/markers; : > old; mv old new`)
	w.waitForEvents(t, "MOVED_TO new")

	a.MustRunScript(t, `cd $P/markers; perl -e 'for (1..50) { open F, ">t$_"; close F; rename "t$_", "new" or die }'`)

	a.MustRunScript(t, `: > $M/markers/last`)
	w.waitForEvents(t, "CLOSE_WRITE last")
	a.MustRunScript(t, `: > $M/markers/last`)
	a.TakeOver()
	w.waitForEvents(t, "CLOSE_WRITE last")
	if n := w.countEvents("CLOSE_WRITE new"); n > 0 {
		t.Errorf("the close of a file came under the name that it got later")
	}
}

// testWatchedDirectoryAndLink checks that a watched directory reports MOVE_SELF when another host
// moves it, and that a watched symbolic link reports DELETE_SELF when another host replaces it.
func testWatchedDirectoryAndLink(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0], c.Hosts[1]
	makeDirOnAllHosts(t, c, "moving")
	a.MustRunScript(t, `cd $P/moving; mkdir d other; touch d/f; ln -s d link; touch ready`)
	inside := b.Shell(t)
	inside.WaitUntil(`test -e $P/moving/ready`)
	inside.MustRun(`cd $P/moving/d`)
	dir, link := startInotify(t, b.PosixMount+"/moving/d"), startInotify(t, b.PosixMount+"/moving/link")
	for _, move := range []string{"d e", "e other/d"} {
		a.MustRunScript(t, `cd $P/moving; mv `+move)
		dir.waitForEvents(t, "MOVE_SELF ")
		from, to, _ := strings.Cut(move, " ")
		inside.MustRun(`test -e f && test ! -e $P/moving/` + from + ` && test -e $P/moving/` + to + `/f`)
		inside.WaitUntil(`test "$(/bin/pwd -P)" = $P/moving/` + to)
	}
	a.MustRunScript(t, `ln -sfn other $P/moving/link`)
	link.waitForEvents(t, "DELETE_SELF ")
}

// testOvertakenEvents checks that a watch reports a remote rename even if other operations overtake
// the event. Before the daemon emits the event, the renamed file or directory is removed, or is
// looked up under its new name. To create that window, the test first gives the daemon a backlog of
// events in another directory.
func testOvertakenEvents(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0], c.Hosts[1]
	makeDirOnAllHosts(t, c, "overtaken")
	a.MustRunScript(t, `cd $P/overtaken; mkdir busy other removed found; touch file ready`)
	sh, dir := b.Shell(t), b.PosixMount+"/overtaken/"
	sh.WaitUntil(`test -e $P/overtaken/ready`)
	startInotify(t, dir+"busy")
	removed, found, file := startInotify(t, dir+"removed"), startInotify(t, dir+"found"), startInotify(t, dir+"file")

	lookup := sh.Start(`until test -e $P/overtaken/other/found; do sleep 0.001; done`)
	a.MustRunScript(t, `cd $P/overtaken; perl -e 'for (1..400) { mkdir "busy/$_" or die }
		open F, ">file"; print F "x"; close F;
		rename $_, "other/$_" or die for qw(removed file found); rmdir "other/removed" and unlink "other/file" or die'`)
	lookup.WaitWithin(limit)
	removed.waitForEvents(t, "MOVE_SELF ", "DELETE_SELF ")
	file.waitForEvents(t, "CLOSE_WRITE ", "MOVE_SELF ", "DELETE_SELF ")
	found.waitForEvents(t, "MOVE_SELF ")
}

// testEventsOfLaggingHost checks that a watcher gets the events for changes that were made while
// its daemon was paused. By the time the daemon emits each event, the names have changed again,
// including those of parent directories.
func testEventsOfLaggingHost(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0], c.Hosts[1]
	makeDirOnAllHosts(t, c, "lagging")
	w := startInotify(t, b.PosixMount+"/lagging")
	a.MustRunScript(t, `cd $P/lagging; mkdir p q; echo > f; echo > g`)
	w.waitForEvents(t, "CLOSE_WRITE g")
	// Wait for these events too. If they were pending at the pause, the IN_ATTRIB would merge with them.
	a.MustRunScript(t, `$BIN commit $M/lagging f=1 g=1`)
	w.waitForEvents(t, "CLOSE_WRITE f", "CLOSE_WRITE g")
	b.Signal(unix.SIGSTOP)
	r := a.RunScript(t, `cd $P/lagging; mv p q/e; mv q p; chmod 600 f g; mv f x; rm g`, 0)
	b.Signal(unix.SIGCONT)
	if r.Code != 0 {
		t.Fatalf("making changes while the other daemon is paused: %+v", r)
	}
	w.waitForEvents(t, "MOVED_FROM p", "MOVED_FROM q", "MOVED_TO p", "ATTRIB f", "ATTRIB g", "MOVED_TO x", "DELETE g")
}

// testEventsOfHardLinks changes a file through its second hard link. A watcher of the directory
// gets the events under that name, and a watcher of the file gets each event once.
func testEventsOfHardLinks(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0], c.Hosts[1]
	makeDirOnAllHosts(t, c, "links")
	dir := startInotify(t, b.PosixMount+"/links")
	a.MustRunScript(t, `cd $M/links; echo 1 > first; ln $P/links/first $P/links/second; mkdir ready`)
	dir.waitForEvents(t, "CREATE second", "CREATE ready")
	file := startInotify(t, b.PosixMount+"/links/second")
	a.MustRunScript(t, `echo 2 > $M/links/second`)
	dir.waitForEvents(t, "MODIFY second", "CLOSE_WRITE second")
	a.MustRunScript(t, `chmod 600 $M/links/second`)
	dir.waitForEvents(t, "ATTRIB second")
	file.waitForEvents(t, "ATTRIB ")
	if file.countEvents("CLOSE_WRITE ") != 1 || dir.countEvents("CLOSE_WRITE second") != 1 || dir.countEvents("ATTRIB second") != 1 {
		t.Errorf("the file got %q, the directory %q", file.Lines(), dir.Lines())
	}

	a.MustRunScript(t, `cd $P/links; perl -e 'open F, ">second"; print F 3; close F; unlink "first" or die'`)
	dir.waitForEvents(t, "CLOSE_WRITE second", "DELETE first")
}

// testEventsArriveOnce checks that each change is reported exactly once in the mount where it was
// made, in another mount of the same host, and on another host.
func testEventsArriveOnce(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "once")
	a, b := c.Hosts[0], c.Hosts[1]
	sh := a.Shell(t)
	watchers := []*inotifyWatcher{
		startInotify(t, a.LockMount+"/once"), startInotify(t, a.PosixMount+"/once"), startInotify(t, b.LockMount+"/once"),
	}
	sh.MustRun(`: > $M/once/a`)
	for _, w := range watchers {
		w.waitForEvents(t, "CREATE a")
	}
	sh.MustRun(`mv $M/once/a $M/once/b`)
	for _, w := range watchers {
		w.waitForEvents(t, "MOVED_FROM a", "MOVED_TO b")
	}
	sh.MustRun(`rm $M/once/b; : > $M/once/end`)
	for _, w := range watchers {
		w.waitForEvents(t, "DELETE b", "CREATE end")
		for _, event := range []string{"CREATE a", "MOVED_FROM a", "MOVED_TO b", "DELETE b", "CREATE end"} {
			if n := w.countEvents(event); n != 1 {
				t.Errorf("%v got %s %d times", w, event, n)
			}
		}
	}
}

// testUnwatchedDirectoryIsFree checks that a daemon emits no inotify events for remote changes in a
// directory that no local process has looked up. Such a directory cannot have a watch. The events
// must start once a process watches it. The daemon emits a creation event by calling mknod on its
// own mount, so the test counts FUSE mknod requests.
func testUnwatchedDirectoryIsFree(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "unseen")
	a, b := c.Hosts[0], c.Hosts[1]
	sh := a.Shell(t)
	parent := startInotify(t, b.LockMount+"/unseen")
	mknodRequests := func() uint64 {
		return parseNumber(strings.TrimSpace(b.MustRunScript(t, `sed -n 's/^lockfs_fuse_requests_total.*op="mknod",view="lock"} //p' $M/.lockfs/metrics`)))
	}

	sh.MustRun(`mkdir $M/unseen/d; : > $M/unseen/one`)
	parent.waitForEvents(t, "CREATE d", "CREATE one")
	before := mknodRequests()
	sh.MustRun(`for i in 1 2 3 4 5 6 7 8 9; do : > $M/unseen/d/$i; done; : > $M/unseen/two`)
	parent.waitForEvents(t, "CREATE two")
	if n := mknodRequests() - before; n != 1 {
		t.Errorf("the kernel was told of %d files, want only the one in the watched directory", n)
	}

	below := startInotify(t, b.LockMount+"/unseen/d")
	sh.MustRun(`: > $M/unseen/d/last`)
	below.waitForEvents(t, "CREATE last")
}

// testLockNoticesAsAttrib checks that lock notices produce inotify ATTRIB events. A blocking notice
// does so on the host that holds the lock, and a deadlock notice does so on every host.
func testLockNoticesAsAttrib(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "attrib")
	a, b, third := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	sh := a.Shell(t)
	sh.MustRun(`: > $M/attrib/ast; : > $M/attrib/one; : > $M/attrib/two; exec 9<>$M/attrib/ast`)
	for _, d := range []*harness.Daemon{b, third} {
		d.Shell(t).WaitUntil(`test -e $M/attrib/two`)
	}

	here, there := startInotify(t, a.PosixMount+"/attrib"), startInotify(t, third.LockMount+"/attrib")
	blocked := b.Shell(t).Start(`flock $M/attrib/ast true`)
	here.waitForEvents(t, "ATTRIB ast")
	sh.MustRun(`exec 9>&-`)
	if r := blocked.WaitWithin(limit); r.Code != 0 {
		t.Errorf("the waiter: %+v", r)
	}

	script := `flock $M/attrib/%s sh -c 'touch $T/%[1]s; until [ -e %[3]s ]; do sleep 0.01; done; flock $M/attrib/%[2]s true'`
	first := a.Shell(t).Start(fmt.Sprintf(script, "one", "two", filepath.Join(b.Dir, "two")))
	second := b.Shell(t).Start(fmt.Sprintf(script, "two", "one", filepath.Join(a.Dir, "one")))
	if x, y := first.WaitWithin(limit), second.WaitWithin(limit); x.Code+y.Code != 65 {
		t.Fatalf("no deadlock: %+v %+v", x, y)
	}
	harness.WaitUntil(t, limit, "the deadlock is reported on a host that has no part in it", func() (string, bool) {
		return strings.Join(there.Lines(), "\n"), there.countEvents("ATTRIB one") > 0 && there.countEvents("ATTRIB two") > 0
	})
}

// testEventDelay measures the delay between a commit on one host and its inotify event on another.
// Every commit must be reported.
func testEventDelay(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "latency")
	c.Hosts[0].MustRunScript(t, `echo 0 > $M/latency/f`)
	harness.WaitUntil(t, limit, "the file is on the other host", func() (string, bool) {
		r := c.Hosts[1].RunScript(t, `cat $M/latency/f`, 0)
		return r.Out, r.Out == "0\n"
	})
	startInotify(t, c.Hosts[1].LockMount+"/latency") // a second watcher must not interfere
	logDelays(t, "from a commit to another host's IN_MODIFY",
		clientproc.Start(t, "inotify-delay", c.Hosts[0].LockMount+"/latency", c.Hosts[1].LockMount+"/latency", "200"))
}

// logDelays logs the median and 99th percentile of the delays that a client prints, in nanoseconds.
// It first waits for the client to exit.
func logDelays(t *testing.T, name string, p *clientproc.Process) {
	t.Helper()
	var delays []time.Duration
	for _, line := range p.MustEnd("done") {
		delays = append(delays, time.Duration(parseNumber(line)))
	}
	slices.Sort(delays)
	t.Logf("%s: p50 %v p99 %v", name, delays[len(delays)/2], delays[len(delays)*99/100])
}

// testFollowReplacedFile runs a program that rereads a file whenever inotify reports a change, and
// at no other time. Another host replaces the file, sometimes several times in a row. The program
// must always end up with the latest contents.
func testFollowReplacedFile(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "replaced")
	a := c.Hosts[0].Shell(t)
	a.MustRun(`echo start > $M/replaced/conf`)
	for _, dir := range []string{c.Hosts[1].LockMount, c.Hosts[2].PosixMount} {
		file := filepath.Join(dir, "replaced", "conf")
		c.Hosts[1].Shell(t).WaitUntil("test -e " + file)
		program := clientproc.Start(t, "follow-file", file)
		for n := range harness.Rounds(40) {
			a.MustRun(fmt.Sprintf(`for k in $(seq %d); do echo %d.$k > $M/replaced/new; mv $M/replaced/new $M/replaced/conf; done`, n%3+1, n))
			want := fmt.Sprintf("%d.%d", n, n%3+1)
			harness.WaitUntil(t, limit, "the program has read "+want, func() (string, bool) {
				got := program.LastLine()
				return got, got == want
			})
		}
		program.Stop()
		program.Wait()
	}
}

// testWatchOfReplacedFile adds a watch to a file that another host has replaced since the path
// lookup. This simulates a replacement in the middle of inotify_add_watch(2). The call must
// succeed, and the watch must report that the file was deleted.
func testWatchOfReplacedFile(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "late")
	for _, mount := range []string{c.Hosts[1].LockMount, c.Hosts[2].PosixMount} {
		clientproc.Start(t, "watch-replaced", c.Hosts[0].LockMount+"/late/conf", mount+"/late/conf").MustEnd("done")
	}
}

// testMovedUnderProcess renames the working directory of a process on another host. The process
// sees the new path, and the directory still contains its file.
func testMovedUnderProcess(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "moved")
	a, b := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	a.MustRun(`mkdir $M/moved/d0 $M/moved/into && : > $M/moved/d0/file`)
	b.MustRun(`until cd $M/moved/d0 && ls file; do sleep 0.01; done 2>/dev/null`)
	for n := range harness.Rounds(10) {
		to := fmt.Sprintf("d%d", n+1)
		if n%2 == 0 {
			to = "into/" + to
		}
		a.MustRun(fmt.Sprintf(`mv $M/moved/d%d $M/moved/%s 2>/dev/null || mv $M/moved/into/d%[1]d $M/moved/%[2]s`, n, to))
		b.MustRun(fmt.Sprintf(`until [ "$(readlink /proc/$$/cwd)" = "$M/moved/%s" ]; do sleep 0.01; done; ls file $M/moved/%[1]s/file`, to))
	}
	b.MustRun(`cd /`)
}

// inotifywaitLoop restarts inotifywait on the directory $0 after each event, until the clients of
// testEventsUnderLoad have finished. It prints a line for each event.
const inotifywaitLoop = `until [ -e $0/a-end ] && [ -e $0/b-end ] && [ -e $0/c-end ]; do
	inotifywait -qq -t 1 $0
	case $? in 0) echo event;; 2) ;; *) echo "inotifywait failed: $?"; exit;; esac
done; echo done`

// testEventsUnderLoad changes names and values from all hosts, a hundred times a second, while both
// long-lived and short-lived watchers are running. Nothing may hang, and replaying a long-lived
// watcher's events must yield the files that exist at the end.
func testEventsUnderLoad(t *testing.T, c *harness.Cluster) {
	fixture.NeedPrograms(t, "inotifywait")
	makeDirOnAllHosts(t, c, "load")
	changes := 160
	if harness.Rounds(1) > 1 {
		changes = 2000 // a minute
	}

	var watchers []*inotifyWatcher
	var shortWatches, changing []*clientproc.Process
	for _, d := range c.Hosts {
		watchers = append(watchers, startInotify(t, d.LockMount+"/load"), startInotify(t, d.PosixMount+"/load"))
		shortWatches = append(shortWatches, clientproc.StartCommand(t, exec.Command("bash", "-c", inotifywaitLoop, d.LockMount+"/load")))
	}
	for i, d := range c.Hosts {
		changing = append(changing, clientproc.Start(t, "change-files", d.LockMount+"/load", harness.HostName(i), fmt.Sprint(changes)))
	}

	for _, p := range changing {
		select { // under `make chaos` on a busy machine, the usual timeout is too short
		case <-p.Exited():
		case <-time.After(3 * limit):
		}
		p.MustEnd("done")
	}
	for _, p := range shortWatches {
		events := p.MustEnd("done")
		if len(events) == 0 {
			t.Errorf("%v got no event", p)
		}
		t.Logf("%v: %d watches that came and went", p, len(events))
	}

	for _, w := range watchers {
		for _, end := range []string{"a-end", "b-end", "c-end"} {
			harness.WaitUntil(t, limit, "the last change is reported: "+end, func() (string, bool) { return "", w.countEvents("CREATE "+end) > 0 })
		}
		checkEventSum(t, w)
	}
}

// checkEventSum replays a watcher's events and checks that they are consistent. Exactly three files
// must remain at the end, because each of the three clients leaves one behind.
func checkEventSum(t *testing.T, w *inotifyWatcher) {
	t.Helper()
	files, lines := map[string]bool{}, w.Lines()
	for _, line := range lines {
		event, name, _ := strings.Cut(line, " ")
		switch event {
		case "CREATE", "MOVED_TO":
			if files[name] {
				t.Errorf("%v: %s, which exists", w, line)
			}
			files[name] = true
		case "DELETE", "MOVED_FROM":
			if !files[name] {
				t.Errorf("%v: %s, which does not exist", w, line)
			}
			delete(files, name)
		case "OVERFLOW", "IGNORED":
			t.Errorf("%v lost events: %s", w, line)
		}
	}
	t.Logf("%v: %d events", w, len(lines))
	if len(files) != 3 {
		t.Errorf("%v: the events leave %v", w, files)
	}
}

// testDaemonKilledUnderWatch kills a daemon that is busy emitting inotify events for a directory.
// Both a remote client and a local client are modifying that directory at the time. The daemon must
// exit, and the local client must not hang.
func testDaemonKilledUnderWatch(t *testing.T, c *harness.Cluster) {
	makeDirOnAllHosts(t, c, "killed")
	a, b := c.Hosts[0], c.Hosts[1]
	for range harness.Rounds(1) {
		startInotify(t, b.LockMount+"/killed")
		other := clientproc.Start(t, "change-names", a.LockMount+"/killed", "1", "1000000")
		own := clientproc.Start(t, "change-names", b.LockMount+"/killed", "2", "1000000")
		before := b.CountReplies()
		harness.WaitUntil(t, limit, "the daemon has served 2000 requests", func() (string, bool) { return "", b.CountReplies() > before+2000 })

		connections := b.MustRunScript(t, `stat -c %d $M $P`)
		b.Signal(unix.SIGKILL)
		select {
		case <-own.Exited():
		case <-time.After(limit):
			t.Error("a client of a killed daemon hangs")
			abortConnections(t, connections)
		}
		b.Kill()
		if reason := clientproc.LastLine(own.Wait()); !strings.Contains(reason, "ECONNABORTED") && !strings.Contains(reason, "ENOTCONN") {
			t.Errorf("the client got %s", reason)
		}

		other.Stop()
		other.Wait()
		b.Start()
		c.WaitForMembers()
	}
}

// abortConnections aborts this test's FUSE connections, whose numbers are given one per line.
func abortConnections(t *testing.T, connections string) {
	t.Helper()
	for line := range strings.Lines(connections) {
		abort, err := fusectl.OpenAbortSwitch(uint32(parseNumber(strings.TrimSpace(line))))
		if err == nil {
			_, err = abort.WriteString("1")
			_ = abort.Close()
		}
		if err != nil && !os.IsNotExist(err) {
			t.Error(err)
		}
	}
}
