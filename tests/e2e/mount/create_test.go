package mount

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// makeKeys is a script that creates the ephemeral directory "e". The tests use it for short-lived
// lock files, which they call keys.
const makeKeys = "mkdir $M/e; setfattr -n user.lockfs.ephemeral -v 1 $M/e"

func init() {
	takeOverScenes["keys"] = func(t *testing.T, d *harness.Daemon) func() {
		a, b, s := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), d.Shell(t)
		s.MustRun(makeKeys)
		a.MustReturn("ok", "open f rdwr e/key@ex,create", "write f abc", "fsync f")
		b.StartCall("open f rdonly e/key@ex,create,ttl=50ms,task=1") // the default fence spares a task
		b.MustWait()
		return func() {
			b.MustWait()
			a.MustReturn("3", "fsize f")
			a.MustReturn("ok", "close f")
			b.MustResult("ok")
			a.MustReturn("ok", "open f rdonly e/key@ex,create", "close f") // after b's TTL
			b.MustReturn("EIO", "read f 3")
			s.MustRun("rmdir $M/e")
		}
	}
}

// startKeyHosts starts two hosts that both see the ephemeral directory e, and a shell on each.
func startKeyHosts(t *testing.T) (hosts []*harness.Daemon, first, second *harness.Shell) {
	hosts = harness.StartHosts(t, 2, neverExpires, "lock", "posix", "dlmfs")
	first, second = hosts[0].Shell(t), hosts[1].Shell(t)
	first.MustRun(makeKeys)
	second.MustRun("sync $M; test -d $M/e")
	return hosts, first, second
}

func TestKeyExistsWhileItIsLocked(t *testing.T) {
	t.Parallel()
	_, s, other := startKeyHosts(t)
	s.MustRun(`test -e $M/e/k@ex,create && test -z "$(ls $M/e)"`) // a lookup creates nothing
	rounds := fmt.Sprintf("for i in {1..%d}; do exec 9<$M/e/$i@ex,create,wait=1m && ", harness.Rounds(50))
	s.MustRun(rounds + "test -e $M/e/$i && exec 9<&- && test ! -e $M/e/$i || exit; done")
	s.MustRun(rounds + `test "$(ls $M/e)" = $i && exec 9<&- && test -z "$(ls $M/e)" || exit; done`)
	s.MustRun(rounds + "exec 9<&- && test ! -e $M/e/k && exec 9<$M/e/k@ex,create && test -e $M/e/k && exec 9<&- || exit; done")

	s.MustRun("exec 9<$M/e/k@ex,create,nodlckwt && grep -q '^[0-9]' $M/e/k@token")
	other.MustRun("cat $M/e/k@pr,create,wait=0 2>&1 | grep 'temporarily unavailable'")
	other.MustRun("cat $M/e/k@pr,create,wait=10ms 2>&1 | grep 'timed out'")
	s.MustRun("exec 9<&-")
	other.MustRun("exec 9<$M/e/k@ex,create,wait=0 && exec 9<&- && rmdir $M/e")
}

// TestContendedKeyNeverFails checks that processes on two hosts can contend for one key without
// errors, and never hold it at the same time. Each holder exclusively creates a file outside the
// mount, which would fail if the key had a second holder.
func TestContendedKeyNeverFails(t *testing.T) {
	t.Parallel()
	_, s, other := startKeyHosts(t)
	contend := fmt.Sprintf(`contend() (set -C; for i in {1..%d}; do { : >$T/held && rm $T/held; } <$M/e/k@ex,create || exit; done)
		contend & contend && wait $!`, harness.Rounds(100))
	for _, p := range []*harness.Pending{s.Start(contend), other.Start(contend)} {
		if r := p.Wait(); r.Code != 0 {
			t.Errorf("exit code %d: %s", r.Code, r.Out)
		}
	}
	s.WaitUntil("rmdir $M/e 2>/dev/null")
}

// TestKeysOfOneDirectoryAreCreatedInParallel opens several new lock files in one directory with the
// alias option `create`. The host must send all the create commands without waiting for a result.
// With O_CREAT, the kernel would allow only one creation at a time.
func TestKeysOfOneDirectoryAreCreatedInParallel(t *testing.T) {
	t.Parallel()
	hosts, s, other := startKeyHosts(t)
	hosts[0].HoldLog()
	opens := s.Start("printf '%s\\n' $M/e/{1..8}@ex,create | xargs -P8 -n1 cat")
	other.WaitUntil("test $(ls $M/e | wc -l) = 8")
	hosts[0].RestoreLog() // catches up from a snapshot, so the proposals' results are lost
	if r := opens.Wait(); r.Code != 0 {
		t.Errorf("exit code %d: %s", r.Code, r.Out)
	}
	s.WaitUntil("rmdir $M/e 2>/dev/null")
}

func TestTimeoutCoversTheCreation(t *testing.T) {
	t.Parallel()
	hosts, s, _ := startKeyHosts(t)
	hosts[0].DisconnectLog()
	s.MustRun("cat $M/e/a@ex,create,wait=50ms 2>&1 | grep 'timed out'")
	s.MustExit(124, "timeout 0.1 cat $M/e/b@ex,create")
	open := s.Start("cat $M/e/c@ex,create")
	open.MustWait(probeTime)
	hosts[0].ReconnectLog()
	if r := open.Wait(); r.Code != 0 {
		t.Errorf("exit code %d: %s", r.Code, r.Out)
	}
	s.WaitUntil("rmdir $M/e 2>/dev/null")
}

func TestRefusedKeyLeavesNoFile(t *testing.T) {
	t.Parallel()
	_, s, other := startKeyHosts(t)
	other.MustRun("exec 9<$M/e@ex")
	s.MustRun("cat $M/e/k@ex,create,wait=0 2>&1 | grep 'temporarily unavailable'")
	s.WaitUntil(`test -z "$(ls $M/e)"`)
}

// TestCreatingAliasFollowsTheFileThatItLocks checks that a write through an alias with the create
// option appends to the file's latest value. The writer's host does not know the file yet at LOOKUP
// time. It learns of the file and its value only while the open is waiting for the lock.
func TestCreatingAliasFollowsTheFileThatItLocks(t *testing.T) {
	t.Parallel()
	hosts, s, other := startKeyHosts(t)
	hosts[0].HoldLog()
	other.MustRun("exec 9>$M/log@ex,create; echo one >&9")
	open := s.Start("echo two >>$M/log@ex,create; cat $M/log")
	open.MustWait(probeTime)
	hosts[0].RestoreLog()
	other.WaitUntil("ls $M/.lockfs/waiting/log 2>/dev/null | grep -q .")
	other.MustRun("exec 9>&-")
	if r := open.Wait(); r.Out != "one\ntwo\n" {
		t.Errorf("value = %q, want both lines", r.Out)
	}
}

func TestModeOfANewKey(t *testing.T) {
	t.Parallel()
	_, s, _ := startKeyHosts(t)
	for dir, want := range map[string]string{"777": "666", "750": "640", "755": "640", "2775": "660", "1777": "640"} {
		got := s.MustRun(fmt.Sprintf("umask 027; mkdir -m %s $M/%[1]s; cat $M/%[1]s/k@ex,create; stat -c %%a $M/%[1]s/k", dir))
		if got != want+"\n" {
			t.Errorf("mode in a directory with mode %s = %q, want %s", dir, got, want)
		}
	}
}

// TestKeyOfRootBelongsToTheDirectorysOwner has root create a lock file with the alias option
// `create`. The file must belong to the directory's owner, unless the directory is sticky. If root
// owned it, the directory's users would get EACCES instead of waiting for root's lock.
func TestKeyOfRootBelongsToTheDirectorysOwner(t *testing.T) {
	t.Parallel()
	_, s, _ := startKeyHosts(t)
	for mode, want := range map[string]string{"750": "1000:50", "1777": "0:0", "3770": "0:50"} {
		got := s.MustRun(fmt.Sprintf("install -d -o 1000 -g 50 -m %s $M/%[1]s; cat $M/%[1]s/k@ex,create; stat -c %%u:%%g $M/%[1]s/k", mode))
		if got != want+"\n" {
			t.Errorf("owner in a directory with mode %s = %q, want %s", mode, got, want)
		}
	}
}

func TestNamesThatCannotBeKeys(t *testing.T) {
	t.Parallel()
	_, s, _ := startKeyHosts(t)
	s.MustRun("ln -s elsewhere $P/link; : <$M/.lock@nl,create")
	for path, want := range map[string]string{
		"$M/..":                 "Invalid argument",
		"$M/a@pr":               "Invalid argument",
		"$M/.lockfs":            "not permitted",
		"$M/link":               "symbolic links",
		"$M/$(printf %0256d 1)": "too long",
		"$M/missing/k":          "No such file",
		"$P/k":                  "No such file",
		"$D/k":                  "Permission denied", // the root has only domains
	} {
		s.MustRun(fmt.Sprintf("cat %s@ex,create 2>&1 | grep '%s'", path, want))
	}
	s.MustRun("cat $M/$(printf %0255d 1)@ex,create,wait=1m")
	s.MustRun(`mkdir $D/domain && : <$D/domain/k@ex,create && test "$(ls $D/domain)" = k && rm $D/domain/k && rmdir $D/domain`)
}

func TestWatchersHearOfKeys(t *testing.T) {
	t.Parallel()
	_, s, watcher := startKeyHosts(t)
	watcher.MustRun(`exec 9< <(exec inotifywait -m -e create,delete,attrib --format '%e %f' $M/e 2>&1); await() { until read -u9 l && [[ $l = $1 ]]; do :; done; }
		await '*established*'`)
	s.MustRun("exec 8<$M/e/long@ex,create")
	watcher.MustRun("await 'CREATE long'")
	s.MustRun("exec 8<&-")
	watcher.MustRun("await 'DELETE long'")

	s.MustRun("exec 8<$M/e/found@ex,create")
	watcher.MustRun("sync $M; test -e $M/e/found")
	s.MustRun("exec 8<&-")
	watcher.MustRun("await 'CREATE found'; await 'DELETE found'")

	s.MustRun("echo v >$M/e/written@ex,create")
	watcher.MustRun("await 'CREATE written'; await 'DELETE written'")

	s.MustRun(": <$M/e/brief@ex,create") // on a slow machine, the file may live long enough to be reported
	watcher.MustRun("await '@(ATTRIB,ISDIR*|DELETE brief)'")
}
