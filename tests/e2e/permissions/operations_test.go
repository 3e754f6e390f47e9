package permissions

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A step is the action whose permission checks are under test. It runs as the test's user.
type step func(*attempt) error

// errRefused represents a denial that has no errno. For example, a command failed for lack of
// permission, or the daemon left a file out of a response to hide it from the user.
var errRefused = errors.New("refused")

// open returns a step that opens the named file and passes its descriptor to each of the given
// functions in turn, stopping at the first error.
func open(name string, flags int, calls ...func(fd int) error) step {
	return func(a *attempt) error {
		fd, err := a.open(a.path(name), flags)
		for i := 0; err == nil && i < len(calls); i++ {
			for err = calls[i](fd); errors.Is(err, unix.EINTR); { // the Go runtime sends signals
				err = calls[i](fd)
			}
		}
		return err
	}
}

// open opens a file, which stays open until the current operation has finished.
func (a *attempt) open(path string, flags int) (int, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0)
		if err == nil {
			a.descriptors = append(a.descriptors, fd)
		}
		if err != unix.EINTR {
			return fd, err
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func readValue(fd int) error  { return errorOf(unix.Read(fd, make([]byte, 8))) }
func writeValue(fd int) error { return errorOf(unix.Write(fd, []byte("new"))) }
func getValue(fd int) error   { return errorOf(ioc.GetValue(fd)) }
func setValue(fd int) error   { return errorOf(ioc.SetValue(fd, []byte("new"))) }
func truncate(fd int) error   { return unix.Ftruncate(fd, 1) }

func flock(how int) func(int) error {
	return func(fd int) error { return unix.Flock(fd, how) }
}

func lockRange(kind int16) func(int) error {
	return func(fd int) error { return unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: kind}) }
}

func request(mode queue.Mode, flags ioc.Flags) func(int) error {
	return func(fd int) error { return errorOf(ioc.Lock(fd, ioc.Request{Mode: uint32(mode), Flags: flags})) }
}

func convert(mode queue.Mode, flags ioc.Flags) func(int) error {
	return func(fd int) error { return errorOf(ioc.Convert(fd, ioc.Request{Mode: uint32(mode), Flags: flags})) }
}

// command returns a step that runs a lockfs command as the user under test. An argument that starts
// with ./ is a name in the attempt's scratch directory.
func command(args ...string) step {
	return func(a *attempt) error {
		cmd := exec.Command(os.Getenv("BIN"), slices.Clone(args)...)
		for i, arg := range cmd.Args {
			if name, isPath := strings.CutPrefix(arg, "./"); isPath {
				cmd.Args[i] = a.path(name)
			}
		}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(a.caller), Gid: uint32(a.caller)}}
		out, err := cmd.CombinedOutput()
		if err == nil {
			return nil
		}
		if text := string(out); strings.Contains(text, "permission") || (a.isReadOnly && strings.Contains(text, "read-only")) {
			err = errRefused
		}
		return fmt.Errorf("%w: %s", err, out)
	}
}

func writeUnderOwnLock(a *attempt) error    { return lockAndWrite(a, "job@ex") }
func writeUnderSharedLock(a *attempt) error { return lockAndWrite(a, "job@pr") }

func lockAndWrite(a *attempt, alias string) error {
	if err := open(alias, read)(a); err != nil {
		return err
	}
	return open("job@pw,held", write, writeValue, unix.Fsync)(a)
}

// writeUnderRootsLock acts like a service that takes its lock and then drops its privileges.
func writeUnderRootsLock(a *attempt) (err error) {
	a.asRoot(func() { err = open("job@ex", read)(a) })
	if err != nil {
		return err
	}
	return open("job@pw,held", write, writeValue, unix.Fsync)(a)
}

func truncatePath(a *attempt) error { return unix.Truncate(a.path("job"), 1) }
func listXattrs(a *attempt) error   { return errorOf(unix.Listxattr(a.path("job"), nil)) }

func makeJobAgain(a *attempt) error {
	if err := remove("job")(a); err != nil {
		return err
	}
	return unix.Mknod(a.path("job"), unix.S_ISGID|0o755, 0)
}

func chmod(name string) step {
	return func(a *attempt) error { return unix.Chmod(a.path(name), unix.S_ISGID|0o777) }
}

func touch(name string) step {
	return func(a *attempt) error { return unix.Utimes(a.path(name), nil) }
}

func getXattr(name string) step {
	return func(a *attempt) error { return errorOf(unix.Getxattr(a.path(name), "user.note", nil)) }
}

func setXattr(name, attribute string) step {
	return func(a *attempt) error { return unix.Setxattr(a.path(name), attribute, []byte("1"), 0) }
}

func removeXattr(name string) step {
	return func(a *attempt) error { return unix.Removexattr(a.path(name), "user.note") }
}

func makeFile(name string) step {
	return func(a *attempt) error { return unix.Mknod(a.path(name), 0o644, 0) }
}

func rename(from, to string) step {
	return func(a *attempt) error { return unix.Rename(a.path(from), a.path(to)) }
}

func remove(name string) step {
	return func(a *attempt) error { return unix.Unlink(a.path(name)) }
}

func link(from, to string) step {
	return func(a *attempt) error { return unix.Link(a.path(from), a.path(to)) }
}

func symlink(name string) step {
	return func(a *attempt) error { return unix.Symlink("job", a.path(name)) }
}

func readLink(a *attempt) error { return errorOf(os.Readlink(a.path("soft"))) }

// dropsSetID returns a step that runs the given step, and then checks that the file's set-user-ID
// and set-group-ID bits are both clear.
func dropsSetID(change step) step {
	return func(a *attempt) error {
		if err := change(a); err != nil {
			return err
		}
		var st unix.Statx_t // request only the mode, so that a stale kernel cache would show
		err := unix.Statx(unix.AT_FDCWD, a.path("job"), 0, unix.STATX_MODE, &st)
		if err == nil && st.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
			return fmt.Errorf("the mode is still %o", st.Mode)
		}
		return err
	}
}

// findsNoAlias returns a step that verifies that a name is treated as an ordinary file, and not as
// an alias. The step opens the name, and fails if doing so takes a lock.
func findsNoAlias(name string) step {
	return func(a *attempt) error {
		fd, err := a.open(a.path(name), read)
		if err == nil && errorOf(ioc.TokenOf(fd)) == nil {
			return errRefused // the open has taken a lock
		}
		return err
	}
}

// findsAlias returns a check that the given name is treated as an alias. The check opens the name,
// and fails unless the open takes a lock.
func findsAlias(name string) step {
	return func(a *attempt) error {
		fd, err := a.open(a.path(name), read)
		if err == nil && errorOf(ioc.TokenOf(fd)) != nil {
			return errRefused
		}
		return err
	}
}

// findEntry returns the path of the first entry in dir whose name starts with prefix.
func findEntry(dir, prefix string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			return dir + "/" + e.Name(), nil
		}
	}
	return "", fmt.Errorf("%s has no entry %s", dir, prefix)
}

func list(dir, prefix string) step {
	return func(a *attempt) error { return errorOf(findEntry(a.path(dir), prefix)) }
}

func removeHeldEntry(a *attempt) error {
	entry, err := findEntry(a.path("/.lockfs/held/DIR/job"), "PR@")
	if err != nil {
		return err
	}
	return unix.Unlink(entry)
}

// seesEvent returns a step that succeeds if the given event stream reports that root locked the
// file.
func seesEvent(stream string) step {
	return func(a *attempt) error {
		fd, err := a.open(a.path(stream), read)
		if err != nil {
			return err
		}
		a.asRoot(func() {
			a.lockOnce("job@pr")
			// All users can see this event, so a reader of the whole tree does not block forever.
			a.lockOnce("/.lock@nl")
		})
		for text, buf := "", make([]byte, 4096); !strings.Contains(text, a.dirName+"/job"); {
			if strings.Contains(text, "granted mode=NL") && strings.Contains(text, " path=/ ") {
				return errRefused
			}
			n, err := unix.Read(fd, buf)
			if err != nil && err != unix.EINTR {
				return err
			}
			text += string(buf[:max(n, 0)])
		}
		return nil
	}
}

// askHistory returns the last hour's events for the attempt's scratch directory. It queries the
// given .lockfs/history file.
func (a *attempt) askHistory(file string) (string, error) {
	fd, err := a.open(file, readWrite)
	if err == nil {
		_, err = unix.Write(fd, []byte("1h /"+a.dirName+"\n"))
	}
	for buf := make([]byte, 1<<16); err == nil || err == unix.EINTR; {
		var n int
		if n, err = unix.Read(fd, buf); err == nil {
			return string(buf[:n]), nil
		}
	}
	return "", err
}

func seesHistory(a *attempt) error {
	text, err := a.askHistory(a.path("/.lockfs/history"))
	if err == nil && !strings.Contains(text, "/job") {
		return errRefused
	}
	return err
}

// seesValue returns a step that succeeds if the given values alias says anything about the file.
func seesValue(name string) step {
	return func(a *attempt) error {
		text, err := os.ReadFile(a.path(name))
		if err == nil && string(text) == "directory values=0\n" {
			return errRefused
		}
		if err == nil && !strings.HasSuffix(string(text), " data=secret\n") {
			return fmt.Errorf("the text is %q", text)
		}
		return err
	}
}

func seesJob(a *attempt) error {
	text, err := os.ReadFile(a.path("/.lockfs/jobs"))
	if err == nil && !strings.Contains(string(text), " path=/"+a.dirName+"/job ") {
		return errRefused
	}
	return err
}

func checkSequencer(name string) step {
	return func(a *attempt) error {
		fd, err := a.open(a.path("/.lockfs/status"), read)
		if err != nil {
			return err
		}
		return errorOf(ioc.CheckSequencer(fd, "lockfs1:EX:1:/"+a.dirName+"/"+name))
	}
}

// The functions below set up an attempt. They run as root.

func makeValue(a *attempt) { must(os.WriteFile(a.setupPath("job"), []byte("secret"), 0)) }

func makeValueWith(filePerm, dirPerm uint32) func(*attempt) {
	return func(a *attempt) {
		makeValue(a)
		must(unix.Chmod(a.setupPath("job"), filePerm))
		must(unix.Chmod(a.setupPath(""), dirPerm))
	}
}

func makeJobRecord(a *attempt) {
	must(unix.Setxattr(a.setupPath("job"), job.Attribute, []byte("{}"), 0))
}

func makeFailedRun(a *attempt) {
	const run = `{"started":"2026-03-01T03:00:00Z","host":"a","state":"failed","ended":"2026-03-01T03:02:00Z","exit":3}`
	makeJobRecord(a)
	must(unix.Setxattr(a.setupPath("job"), job.HistoryAttribute, []byte("["+run+"]"), 0))
	becomeUser(a.owner)
	must(unix.Setxattr(a.setupPath("job"), job.OutputAttribute, []byte(run+"\nsecret"), 0))
	becomeUser(root)
}

// lockOnce opens an alias and closes it.
func (a *attempt) lockOnce(alias string) {
	fd, err := a.open(a.setupPath(alias), read)
	must(err)
	a.descriptors = a.descriptors[:len(a.descriptors)-1]
	must(unix.Close(fd))
}

// leaveOrphanLock creates an orphan PR lock on the named file, and waits until the lock is listed
// as an orphan. heldDir is the directory under .lockfs/held that lists the file's locks.
func (a *attempt) leaveOrphanLock(name, heldDir string) {
	a.lockOnce(name + "@pr,persistent")
	for {
		entry, err := findEntry(a.setupPath(heldDir), "PR@")
		if err != nil {
			continue // briefly unlisted while it becomes an orphan
		}
		if text, err := os.ReadFile(entry); err == nil && strings.Contains(string(text), "orphan=1") {
			return
		}
	}
}

func leaveLock(a *attempt)    { a.leaveOrphanLock("job", "/.lockfs/held/DIR/job") }
func leaveDirLock(a *attempt) { a.leaveOrphanLock(".lock", "/.lockfs/held/DIR/.lock") }

func addSetID(a *attempt) {
	must(unix.Chmod(a.setupPath("job"), a.filePerm|unix.S_ISUID|unix.S_ISGID|unix.S_IXGRP))
	must(os.WriteFile(a.pathIn("posix", "job"), []byte("old"), 0))
}

// giveForeignGroup assigns root's group to the attempt's "job" file and scratch directory. Files
// that are later created in that directory inherit the group.
func giveForeignGroup(a *attempt) {
	must(unix.Chown(a.setupPath(""), -1, root))
	must(unix.Chmod(a.setupPath(""), a.dirPerm|unix.S_ISGID))
	must(unix.Chown(a.setupPath("job"), -1, root))
}

func forbidReading(a *attempt) { must(unix.Chmod(a.setupPath("job"), a.filePerm&0o222)) }

func forbidWriting(a *attempt) { must(unix.Chmod(a.setupPath("job"), a.filePerm&0o644)) }

func addLinks(a *attempt) {
	must(unix.Link(a.pathIn("posix", "job"), a.pathIn("posix", "hard")))
	must(unix.Symlink("job", a.pathIn("posix", "soft")))
}

func makeSubdirs(a *attempt) { must(os.MkdirAll(a.setupPath("sub/inner"), 0o755)) }

// giveFile returns a setup function that creates a file owned by the unprivileged test user.
func giveFile(name string) func(*attempt) {
	return func(a *attempt) {
		path := a.pathIn("posix", name)
		must(unix.Mknod(path, 0o644, 0))
		must(unix.Chown(path, user, user))
	}
}

func makeHistory(a *attempt) {
	// A query makes the host store its pending notices, which frees capacity for new ones.
	must(errorOf(a.askHistory(a.setupPath("/.lockfs/history"))))
	a.lockOnce("job@ex")
}

func makeHistoryOfFormerDir(a *attempt) {
	makeHistory(a)
	must(unix.Unlink(a.setupPath("job")))
	must(unix.Rmdir(a.setupPath("")))
	must(unix.Mkdir(a.setupPath(""), 0o777))
}

func removeJob(a *attempt) { must(unix.Unlink(a.setupPath("job"))) }

// lookUpBeforeJobExists opens the alias "job@ex,create" with O_PATH while the file "job" is
// missing, and then recreates the file. The daemon makes up attributes for an alias whose file does
// not exist. If the descriptor is later used to open the file, the kernel checks those made-up
// permissions instead of the real ones.
func lookUpBeforeJobExists(a *attempt) {
	must(unix.Chmod(a.setupPath(""), 0o777))
	removeJob(a)
	becomeUser(a.caller)
	_, err := a.open(a.path("job@ex,create"), unix.O_PATH)
	becomeUser(root)
	must(errors.Join(err, unix.Mknod(a.setupPath("job"), a.filePerm, 0)))
	must(errors.Join(unix.Chown(a.setupPath("job"), a.owner, a.owner), unix.Chmod(a.setupPath(""), a.dirPerm)))
}

// reopenFirst reopens a.descriptors[0] through /proc, which skips the path walk.
func reopenFirst(a *attempt) error {
	return errorOf(a.open(fmt.Sprint("/proc/self/fd/", a.descriptors[0]), read))
}
