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

	"github.com/lockfs/lockfs/tests/support/clientproc"
)

// work is a workload: an operation that workers repeat on a mount. Most workloads increment a
// counter under a lock.
type work struct {
	name string
	step func(p *process) error // runs one iteration, and prints at least one line
	rest time.Duration          // mean pause between steps
	// program is the name of a C program that behaves like workProgram. A workload sets either this
	// field or the step field.
	program string

	hasJournal bool // writes to a journal outside the mount; see writers_test.go
}

var works = []work{
	{name: "open", step: countByOpen},
	{name: "try", step: countByTry, rest: restTime},
	{name: "flock", step: countByFlock},
	{name: "held", step: countByHeldAlias},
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
	{name: "default-fence", step: writeUnderFlock, rest: restTime, hasJournal: true},
	{name: "jobs", step: failJob, rest: 5 * restTime}, // each step starts five processes
	{name: "holder", step: keepLock, rest: restTime},
	{name: "members", step: findOwnMember, rest: restTime},
	{name: "names", step: moveNames, rest: restTime},
	{name: "lock-file", step: useLockFile, rest: restTime},
	{name: "links", step: countByLink, rest: restTime},
	{name: "inotify", step: awaitInotify, rest: restTime},
	{name: "events", step: awaitNotice, rest: restTime},
}

// countFile is the name of the counter file in each workload's directory.
const countFile = "count"

// The lines that workers print to report their progress.
const (
	storedPrefix = "stored " // followed by a file name and its new counter value
	doneLine     = "step"
	adoptedLine  = "adopted"
	wrongPrefix  = "wrong: " // marks an error that lock loss cannot explain
)

// process is the state that a worker process keeps between steps.
type process struct {
	lockDir, posixDir string // the workload's directory in the lock and posix views
	dirFD             int    // lockDir, opened when the process started
	name              string // random name for the process's private files
	host, journal     string // its host's name, and the path of the workload's journal
	steps             int
	fd                int    // descriptor kept open across steps; 0 if none yet
	token             uint64 // fencing token of the lock on fd
	exitCodes         []int  // of its job's runs, newest first
}

// Workers sleep so that the daemons get enough CPU time. Workloads that take a lock sleep for about
// holdTime while holding it, which keeps it contended. The rest sleep for about restTime between
// steps.
const (
	holdTime = 100 * time.Millisecond
	restTime = 200 * time.Millisecond
)

// sleepAbout sleeps for a random duration with the given mean.
func sleepAbout(mean time.Duration) { time.Sleep(rand.N(2*mean + 1)) }

// workProgram is the main function of a worker process. It repeats a workload until it is stopped
// or fails. Its arguments are WORK LOCK-DIRECTORY POSIX-DIRECTORY USER HOST JOURNAL.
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
		if err := w.step(p); err != nil {
			// Flatten the error, so that Run prints its full text instead of only the errno.
			return errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
		}
		return nil
	})
}

// withFile opens a file, passes its descriptor to the callback, and closes the file.
func withFile(path string, flags int, use func(fd int) error) error {
	fd, err := clientproc.Open(path, flags)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	err = use(fd)
	return errors.Join(err, os.NewSyscallError("close", unix.Close(fd)))
}

// nextCount sleeps for about holdTime, and then returns the given counter value plus one. Counters
// are zero-padded to a fixed length.
func nextCount(value []byte) ([]byte, error) {
	sleepAbout(holdTime)
	n, err := strconv.Atoi(string(value))
	if err != nil && len(value) > 0 {
		return nil, fmt.Errorf("%sthe value is %q", wrongPrefix, value)
	}
	return fmt.Appendf(nil, "%09d", n+1), nil
}

// addOne increments the counter in a locked file and commits it.
func addOne(fd int) error { return copyPlusOne(fd, fd) }

// copyPlusOne is like addOne, with separate descriptors for reading and writing.
func copyPlusOne(reader, writer int) error {
	value := make([]byte, 64)
	n, err := unix.Pread(reader, value, 0)
	if err != nil {
		return os.NewSyscallError("read", err)
	}
	if value, err = nextCount(value[:n]); err != nil {
		return err
	}
	if _, err := unix.Pwrite(writer, value, 0); err != nil {
		return os.NewSyscallError("write", err)
	}
	if err := unix.Fsync(writer); err != nil {
		return os.NewSyscallError("fsync", err)
	}
	clientproc.Print("%s%s %s", storedPrefix, countFile, value)
	return nil
}
