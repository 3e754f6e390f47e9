// Package permissions tests that permissions are enforced on every access path. table_test.go lists
// all operations. Each is tried through every kind of mount, for every role that a user can have.
package permissions

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"table": tableProgram})
}

// The test's user IDs. Each user's group ID equals their user ID.
const (
	root      = 0
	user      = 61001 // the user that the daemon sees in every attempt
	otherUser = 61002 // owns the files in every role except "owner"
	anyUser   = 61003 // the caller on the --squash-all mount
)

// A role describes what access the test's user has to a directory and to the file "job" in it. It
// specifies who owns both, and the permission bits of each.
type role struct {
	name              string
	owner             int
	dirPerm, filePerm uint32
	barsReaders       bool // the directory has user.lockfs.readerlocks=0
}

// roles lists every role. The order matters: operation.allowed has one character per role, in this
// order, that says whether the role may perform the operation.
var roles = []role{
	{name: "owner", owner: user, dirPerm: 0o755, filePerm: 0o644},
	{name: "writer", owner: otherUser, dirPerm: 0o777, filePerm: 0o666},
	{name: "neighbour", owner: otherUser, dirPerm: 0o1777, filePerm: 0o666},
	{name: "reader", owner: otherUser, dirPerm: 0o755, filePerm: 0o644},
	{name: "barred reader", owner: otherUser, dirPerm: 0o755, filePerm: 0o644, barsReaders: true},
	{name: "stranger", owner: otherUser, dirPerm: 0o711, filePerm: 0o600},
	{name: "outsider", owner: otherUser, dirPerm: 0o700, filePerm: 0o666},
}

// A mount is one of the daemon's mount points. Its name starts with the view, and may end with the
// option that restricts the mount, as in "lock-read-only".
type mount struct {
	name       string
	caller     int // the real UID of the caller, which the mount maps to user
	isReadOnly bool
}

var mounts = []mount{
	{name: "lock", caller: user},
	{name: "posix", caller: user},
	{name: "dlmfs", caller: user},
	{name: "lock-squash-root", caller: root},
	{name: "posix-squash-root", caller: root},
	{name: "lock-squash-all", caller: anyUser},
	{name: "lock-read-only", caller: user, isReadOnly: true},
	{name: "posix-read-only", caller: user, isReadOnly: true},
}

func (m mount) view() string {
	view, _, _ := strings.Cut(m.name, "-")
	return view
}

func TestPermissionsAreEnforcedOnEveryMount(t *testing.T) {
	fixture.NeedRoot(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix", "dlmfs"}})
	var args []string
	for _, m := range mounts {
		_, flag, isRestricted := strings.Cut(m.name, "-")
		if !isRestricted {
			continue
		}
		point := filepath.Join(d.Dir, m.name)
		if err := os.Mkdir(point, 0o755); err != nil {
			t.Fatal(err)
		}
		value := point
		if flag == "squash-root" {
			value = fmt.Sprintf("%d:%d:%s", user, user, point)
		}
		args = append(args, "--"+flag+"="+value, m.view()+":"+point)
	}

	d.Start(args...)
	shell := d.Shell(t)
	shell.MustRun("chmod 777 $M")
	for _, m := range mounts {
		t.Run(m.name, func(t *testing.T) {
			if r := shell.Run("$C table " + m.name); r.Code != 0 {
				t.Errorf("some operations had unexpected results:\n%s", r.Out)
			}
		})
	}

	// A restricted mount refuses administrative commands even from root. If no mount is specified,
	// the commands choose an unrestricted one.
	for _, command := range []string{"leave", "upgrade --now", "snapshot save $T/snapshot"} {
		out := shell.MustExit(65, "LOCKFS_MOUNT=$T/lock-read-only $BIN "+command)
		if !strings.Contains(out, "this mount has --read-only; use one of the daemon's mount points") {
			t.Errorf("lockfs %s on a read-only mount should say why it is refused, got: %s", command, out)
		}
	}
	shell.MustRun("$BIN upgrade --mount $M && $BIN snapshot save --mount $M $T/snapshot")
	if out := shell.MustRun("$BIN status --data-dir $T/data"); strings.Contains(out, "restrictions") {
		t.Errorf("status has chosen a restricted mount:\n%s", out)
	}
}

// tableProgram tries every operation on one mount, and prints each unexpected result. Its argument
// is the mount's name. It runs as root, but performs each operation as the user that is configured
// for that mount (mount.caller).
func tableProgram(args []string) (code int) {
	m := mounts[slices.IndexFunc(mounts, func(m mount) bool { return m.name == args[0] })]
	runtime.LockOSThread() // see becomeUser
	unix.Umask(0)
	must(syscall.Setgroups(nil))

	for j, r := range roles {
		var a *attempt // reused until an operation modifies its directory
		for i, op := range operations {
			if !slices.Contains(strings.Fields(op.views), m.view()) {
				continue
			}
			if a == nil {
				a = newAttempt(m, r, m.name+"."+strconv.Itoa(i)+"."+strconv.Itoa(j))
			}
			isAllowed := op.allowed[j] == 'y' && (!m.isReadOnly || op.effect == keeps)
			fault := a.try(op, isAllowed)
			if fault != "" {
				fmt.Printf("%s, as %s: %s\n", op.name, r.name, fault)
				code = 1
			}
			if fault != "" || op.prepare != nil || (isAllowed && op.effect == changes) {
				a = nil
			}
		}
	}
	return code
}

// An attempt is the environment in which one operation is tried: the user's role, the mount under
// test and a scratch directory.
type attempt struct {
	mount
	role
	dirName     string
	descriptors []int // closed after each operation
}

// newAttempt creates a scratch directory in which to try an operation, with a file named "job"
// inside. Both get the owner and permissions that r specifies.
func newAttempt(m mount, r role, dirName string) *attempt {
	a := &attempt{mount: m, role: r, dirName: dirName}
	becomeUser(r.owner)
	must(unix.Mkdir(a.setupPath(""), r.dirPerm))
	must(unix.Mknod(a.setupPath("job"), r.filePerm, 0))
	must(unix.Setxattr(a.setupPath("job"), "user.note", []byte("old"), 0))
	if r.barsReaders {
		must(unix.Setxattr(a.setupPath(""), "user.lockfs.readerlocks", []byte("0"), 0))
	}
	becomeUser(root)
	return a
}

// try runs an operation and describes what is wrong with its result. It returns "" if the result is
// as expected.
func (a *attempt) try(op operation, isAllowed bool) string {
	if op.prepare != nil {
		op.prepare(a)
	}
	before := a.changeTimes()
	if op.prepare != nil { // an open waits until every mount's kernel cache reflects the changes
		must(errorOf(a.open(a.setupPath("/.lock"), read)))
	}

	becomeUser(a.caller)
	err := op.run(a)
	for _, fd := range a.descriptors {
		err = errors.Join(err, unix.Close(fd))
	}
	a.descriptors = nil
	becomeUser(root)

	isRefused := errors.Is(err, os.ErrPermission) || errors.Is(err, errRefused) || (a.isReadOnly && errors.Is(err, unix.EROFS))
	switch {
	case isAllowed && err != nil:
		return "want success, got " + err.Error()
	case !isAllowed && !isRefused:
		return fmt.Sprintf("want a refusal, got %v", err)
	case !isAllowed && a.changeTimes() != before:
		return "it was refused, and has changed something"
	}
	return ""
}

// changeTimes returns the ctimes of the directory and the file, bypassing the kernel's cache.
func (a *attempt) changeTimes() (times [2]unix.StatxTimestamp) {
	for i, name := range []string{"", "job"} {
		var st unix.Statx_t
		if err := unix.Statx(unix.AT_FDCWD, a.setupPath(name), unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME, &st); err != unix.ENOENT {
			must(err)
		}
		times[i] = st.Ctime
	}
	return times
}

// path resolves a file name on the mount under test. The name is relative to a's scratch directory,
// unless it starts with a slash, in which case it is relative to the mount point. In the latter
// form, the text "DIR" is replaced by the name of the scratch directory.
func (a *attempt) path(name string) string { return a.pathIn(a.mount.name, name) }

// setupPath is like [attempt.path], but always uses the mount named "lock", which has no access
// restrictions. The test uses that mount to set up and inspect files.
func (a *attempt) setupPath(name string) string { return a.pathIn("lock", name) }

func (a *attempt) pathIn(mount, name string) string {
	if !strings.HasPrefix(name, "/") {
		name = "/DIR/" + name
	}
	return filepath.Join(os.Getenv("T"), mount, strings.ReplaceAll(name, "DIR", a.dirName))
}

// asRoot calls f as root in the middle of an operation, and then switches back to the user who is
// performing the operation.
func (a *attempt) asRoot(f func()) {
	becomeUser(root)
	defer becomeUser(a.caller)
	f()
}

// becomeUser sets this thread's file system UID and GID. A nonzero ID also drops the thread's
// file-related capabilities.
func becomeUser(id int) {
	must(unix.Setfsgid(id))
	must(unix.Setfsuid(id))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
