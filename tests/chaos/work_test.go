package chaos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	lockfs "github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/clientproc"
)

// work is something that programs do on a mount, again and again. Most works add one to a count
// under a lock.
type work struct {
	name string
	step func(p *process) error // does it once, and prints at least one line
	rest time.Duration          // mean time between two steps
	// in place of step: a C program that does the same as workProgram
	program string

	hasJournal bool // it writes outside the mount: see writers_test.go
}

var works = []work{
	{name: "open", step: countByOpen},
	{name: "try", step: countByTry, rest: restTime},
	{name: "flock", step: countByFlock},
	{name: "fcntl", step: countByRange(unix.F_SETLKW)},
	{name: "ofd", step: countByRange(unix.F_OFD_SETLKW)},
	{name: "mapped", step: countByMapping},
	{name: "ioctl", step: countByIoctl},
	{name: "async", step: countByAsyncOpen},
	{name: "conversion", step: countByConversion},
	{name: "persistent", step: countByPersistentLock},
	{name: "keys", step: countUnderKey, rest: restTime},
	{name: "go-client", step: countByClient},
	{name: "slots", step: countInSlot},
	{name: "persistent-slots", step: countInPersistentSlot},
	{name: "commit", step: countByUpdate},
	{name: "libdlm", program: "count"},
	{name: "run", step: writeUnderRun, rest: restTime, hasJournal: true},
	{name: outageWork, step: writeThroughOutages, rest: restTime, hasJournal: true},
	{name: "fenced", step: writeUnderFlock, rest: restTime, hasJournal: true},
	{name: "jobs", step: failJob, rest: 5 * restTime}, // each step starts five processes
	{name: "holder", step: keepLock, rest: restTime},
	{name: "names", step: moveNames, rest: restTime},
	{name: "lock-file", step: useLockFile, rest: restTime},
	{name: "links", step: countByLink, rest: restTime},
	{name: "inotify", step: awaitInotify, rest: restTime},
	{name: "events", step: awaitNotice, rest: restTime},
}

// countFile is the name of the file that the directory of each work begins with.
const countFile = "count"

// The lines that workers print, besides their last one.
const (
	storedPrefix = "stored " // then a file and the count that it got
	doneLine     = "step"
	adoptedLine  = "adopted"
	refusedLine  = "refused at this format level"
	wrongPrefix  = "wrong: " // in an error that not even the loss of a lock explains
)

// process is the state of a worker's process.
type process struct {
	lockDir, posixDir string // the directory of its work in both views
	dirFD             int    // lockDir, as it was mounted at the start
	name              string // for files of its own
	host, journal     string // the name of its host, and the path of its work's journal
	steps             int
	fd                int    // a descriptor that the work keeps from step to step; 0: none yet
	token             uint64 // of the lock of fd
	exitCodes         []int  // of the runs of its job, newest first
}

// The workers leave the daemons a part of the processors. A work with a lock takes its time under
// the lock, so that the other workers wait for it most of the time. The others rest between steps.
const (
	holdTime = 100 * time.Millisecond
	restTime = 200 * time.Millisecond
)

// sleepAbout sleeps for a random time with a mean.
func sleepAbout(mean time.Duration) { time.Sleep(rand.N(2*mean + 1)) }

// workProgram WORK LOCK-DIRECTORY POSIX-DIRECTORY USER HOST JOURNAL repeats a work until it is
// stopped or fails.
func workProgram(args []string) int {
	w := works[slices.IndexFunc(works, func(w work) bool { return w.name == args[0] })]
	p := &process{lockDir: args[1], posixDir: args[2], host: args[4], journal: args[5], name: fmt.Sprintf("%x", rand.Uint64())}
	unix.Umask(0)
	uid, err := strconv.Atoi(args[3])
	if err == nil {
		err = errors.Join(syscall.Setgid(uid), syscall.Setuid(uid))
	}
	if err == nil {
		p.dirFD, err = clientproc.Open(p.lockDir, unix.O_PATH)
	}
	if err != nil {
		clientproc.PrintError(err)
		return 0
	}
	return clientproc.Run(func() error {
		sleepAbout(w.rest)
		p.steps++
		switch err := w.step(p); {
		case errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, lockfs.ErrFormatLevel):
			clientproc.Print(refusedLine)
		case err != nil:
			// the whole text, not only its errno
			return errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
		}
		return nil
	})
}

// withFile opens a file, calls use and closes the file.
func withFile(path string, flags int, use func(fd int) error) error {
	fd, err := clientproc.Open(path, flags)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	err = use(fd)
	return errors.Join(err, os.NewSyscallError("close", unix.Close(fd)))
}

// nextCount returns the value that follows one, after about holdTime. All have the same length.
func nextCount(value []byte) ([]byte, error) {
	sleepAbout(holdTime)
	n, err := strconv.Atoi(string(value))
	if err != nil && len(value) > 0 {
		return nil, fmt.Errorf("%sthe value is %q", wrongPrefix, value)
	}
	return fmt.Appendf(nil, "%09d", n+1), nil
}

// addOne adds one to the count of a file that is locked, and commits it.
func addOne(fd int) error {
	value := make([]byte, 64)
	n, err := unix.Pread(fd, value, 0)
	if err != nil {
		return os.NewSyscallError("read", err)
	}
	if value, err = nextCount(value[:n]); err != nil {
		return err
	}
	if _, err := unix.Pwrite(fd, value, 0); err != nil {
		return os.NewSyscallError("write", err)
	}
	if err := unix.Fsync(fd); err != nil {
		return os.NewSyscallError("fsync", err)
	}
	clientproc.Print("%s%s %s", storedPrefix, countFile, value)
	return nil
}
