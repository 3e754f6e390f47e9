// Package permissions tests that permissions hold by every way in. One table has all operations
// (table_test.go). Each is tried through every kind of mount, for every role that a user can have.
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

	"github.com/lockfs/lockfs/tests/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"table": tableProgram})
}

// The users of the test. Each has the group with the same number.
const (
	root      = 0
	user      = 61001 // the daemon sees this user in every attempt
	otherUser = 61002 // owns the files of all roles but the owner's
	anyUser   = 61003 // calls through the mount that squashes all users
)

// A role is the relation of the user to a directory and to the file job in it.
type role struct {
	name              string
	owner             int
	dirPerm, filePerm uint32
	barsReaders       bool // the directory has user.lockfs.readerlocks=0
}

// roles are the columns of the table.
var roles = []role{
	{name: "owner", owner: user, dirPerm: 0o755, filePerm: 0o644},
	{name: "writer", owner: otherUser, dirPerm: 0o777, filePerm: 0o666},
	{name: "neighbour", owner: otherUser, dirPerm: 0o1777, filePerm: 0o666},
	{name: "reader", owner: otherUser, dirPerm: 0o755, filePerm: 0o644},
	{name: "barred reader", owner: otherUser, dirPerm: 0o755, filePerm: 0o644, barsReaders: true},
	{name: "stranger", owner: otherUser, dirPerm: 0o711, filePerm: 0o600},
	{name: "outsider", owner: otherUser, dirPerm: 0o700, filePerm: 0o666},
}

// A mount is one mount point of the daemon. Its name begins with its view.
type mount struct {
	name       string
	caller     int // the real user, which the mount makes into user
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

func TestEveryWayIn(t *testing.T) {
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
				t.Error("\n" + r.Out)
			}
		})
	}

	// A restricted mount refuses the commands of root too. Without a path they find another mount.
	for _, command := range []string{"leave", "upgrade --now", "snapshot save $T/snapshot"} {
		out := shell.MustExit(65, "LOCKFS_MOUNT=$T/lock-read-only $BIN "+command)
		if !strings.Contains(out, "this mount has --read-only; use one of the daemon's mount points") {
			t.Errorf("%s: %s", command, out)
		}
	}
	shell.MustRun("$BIN upgrade --mount $M && $BIN snapshot save --mount $M $T/snapshot")
	if out := shell.MustRun("$BIN status --data-dir $T/data"); strings.Contains(out, "restrictions") {
		t.Errorf("status has chosen a restricted mount:\n%s", out)
	}
}

// tableProgram tries all operations through the mount with the name args[0], and prints each wrong
// result. It runs as root, and acts as another user in each attempt.
func tableProgram(args []string) (code int) {
	m := mounts[slices.IndexFunc(mounts, func(m mount) bool { return m.name == args[0] })]
	runtime.LockOSThread() // see becomeUser
	unix.Umask(0)
	must(syscall.Setgroups(nil))
	for j, r := range roles {
		var a *attempt // nil: the last operation has changed its directory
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
			if fault != "" || op.prepare != nil || isAllowed && op.effect == changes {
				a = nil
			}
		}
	}
	return code
}

// An attempt is a role at a mount, with a directory in which to try an operation.
type attempt struct {
	mount
	role
	dirName     string
	descriptors []int // to close at the end
}

// newAttempt makes the directory and the file of a role.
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

// try carries out an operation, and returns what is wrong with the result, or "".
func (a *attempt) try(op operation, isAllowed bool) string {
	if op.prepare != nil {
		op.prepare(a)
	}
	before := a.changeTimes()
	if op.prepare != nil { // an open waits until the kernel knows of all changes, at every mount
		must(errorOf(a.open(a.setupPath("/.lock"), read)))
	}
	becomeUser(a.caller)
	err := op.run(a)
	for _, fd := range a.descriptors {
		err = errors.Join(err, unix.Close(fd))
	}
	a.descriptors = nil
	becomeUser(root)
	isRefused := errors.Is(err, os.ErrPermission) || errors.Is(err, errRefused) || a.isReadOnly && errors.Is(err, unix.EROFS)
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

// changeTimes returns the ctime of the directory and of the file, as the daemon has them.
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

// path returns the path of a name in the attempt's directory, in the mount under test. A name that
// begins with a slash is relative to the mount point, and DIR in it stands for the directory.
func (a *attempt) path(name string) string { return a.pathIn(a.mount.name, name) }

// setupPath is path for the mount through which root prepares and observes.
func (a *attempt) setupPath(name string) string { return a.pathIn("lock", name) }

func (a *attempt) pathIn(mount, name string) string {
	if !strings.HasPrefix(name, "/") {
		name = "/DIR/" + name
	}
	return filepath.Join(os.Getenv("T"), mount, strings.ReplaceAll(name, "DIR", a.dirName))
}

// asRoot calls a function as root, in the midst of an operation.
func (a *attempt) asRoot(f func()) {
	becomeUser(root)
	defer becomeUser(a.caller)
	f()
}

// becomeUser sets the user and group with which this thread uses files. Only root keeps its
// capabilities for files.
func becomeUser(id int) {
	must(unix.Setfsgid(id))
	must(unix.Setfsuid(id))
}

// must ends the program if a step fails that is not under test.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
