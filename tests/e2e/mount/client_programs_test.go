package mount

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// programs are helper clients for calls that a shell cannot make. Tests start them with "$C NAME
// ARGUMENT…". They access the mount with raw system calls, because package os would register the
// files with the runtime's poller.
var programs = map[string]harness.Program{
	"write-twice":         writeTwiceProgram,
	"write-around-child":  writeAroundChildProgram,
	"open":                openProgram,
	"change-names":        changeNamesProgram,
	"wait-pollpri":        waitPollpriProgram,
	"close-then-try":      closeThenTryProgram,
	"fcntl":               fcntlProgram,
	"wait-while-closing":  waitWhileClosingProgram,
	"check-whole-reads":   checkWholeReadsProgram,
	"truncate":            truncateProgram,
	"fsync":               fsyncProgram,
	"async":               asyncProgram,
	"flock":               flockProgram,
	"repeat":              repeatProgram,
	"flock-under-signals": flockUnderSignalsProgram,
	"poll-error":          pollErrorProgram,

	"flock-directory":      flockDirectoryProgram,
	"flock-directory-loop": flockDirectoryLoopProgram,
}

// exitOnError prints err and exits with status 1, unless err is nil.
func exitOnError(err error) {
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
}

// retryInterrupted repeats f while it fails with EINTR. The Go runtime's own signals can interrupt
// a blocked open.
func retryInterrupted(f func() error) error {
	for {
		if err := f(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// open calls open(2) and retries on EINTR. The call may block while it waits for a lock.
func open(path string, flags int) (fd int, err error) {
	err = retryInterrupted(func() error {
		fd, err = unix.Open(path, flags, 0o666)
		return err
	})
	return fd, err
}

// writeTwiceProgram opens the file given as its argument with an EX lock. It writes to the file
// twice, and then waits to be killed.
func writeTwiceProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	for _, s := range []string{"lost", "too"} {
		_, err = unix.Write(fd, []byte(s))
		exitOnError(err)
	}
	fmt.Println("written")
	time.Sleep(time.Hour)
	return 0
}

// writeAroundChildProgram writes to a locked file both before and after running a child process
// that inherits the descriptor. It writes "ONE", runs the child, and waits for EOF on standard
// input. It then writes "TWO" and closes the file. The program's argument is the file's path.
func writeAroundChildProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR|unix.O_TRUNC)
	exitOnError(err)
	_, err = unix.Write(fd, []byte("ONE"))
	exitOnError(err)
	child := exec.Command("/bin/true")
	child.ExtraFiles = []*os.File{os.NewFile(uintptr(fd), "lock")}
	exitOnError(child.Run())
	fmt.Println("one")
	_, _ = io.Copy(io.Discard, os.Stdin)
	_, err = unix.Write(fd, []byte("TWO"))
	exitOnError(err)
	exitOnError(unix.Close(fd))
	return 0
}

// openProgram opens a file with the given flags and closes it. Its exit code is the errno.
//
// Arguments: PATH FLAGS
func openProgram(args []string) int {
	flags, err := strconv.ParseInt(args[1], 0, 32)
	exitOnError(err)
	fd, err := open(args[0], int(flags))
	var errno unix.Errno
	if errors.As(err, &errno) {
		return int(errno)
	}
	exitOnError(err)
	exitOnError(unix.Close(fd))
	return 0
}

// changeNamesProgram creates, lists and removes files for half a second. Its argument is the
// directory to work in.
func changeNamesProgram(args []string) int {
	step := func(f func() error) { exitOnError(retryInterrupted(f)) }
	for n, end := 0, time.Now().Add(500*time.Millisecond); time.Now().Before(end); n++ {
		name := fmt.Sprintf("%s/made%d", args[0], n)
		var st unix.Stat_t
		step(func() error { return unix.Mknod(name, unix.S_IFREG|0o644, 0) })
		step(func() error { return unix.Stat(name, &st) })
		step(func() error { return unix.Stat(args[0]+"/busy", &st) })
		step(func() error {
			fd, err := open(args[0], unix.O_RDONLY|unix.O_DIRECTORY)
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			_, err = unix.Getdents(fd, make([]byte, 65536))
			return err
		})
		step(func() error { return unix.Unlink(name) })
	}
	return 0
}

// waitPollpriProgram opens the file given as its argument, and polls it for POLLPRI.
func waitPollpriProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR|unix.O_CREAT)
	exitOnError(err)
	fmt.Println("held")
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}
	exitOnError(retryInterrupted(func() error { _, err := unix.Poll(fds, -1); return err }))
	fmt.Printf("revents %#x\n", fds[0].Revents)
	return 0
}

// closeThenTryProgram repeats the following N times: it opens PATH with an EX lock, closes it, and
// immediately try-locks OTHER, which is another path to the same file.
//
// Arguments: PATH OTHER N
func closeThenTryProgram(args []string) int {
	n, err := strconv.Atoi(args[2])
	exitOnError(err)
	other, err := open(args[1], unix.O_RDONLY)
	exitOnError(err)
	for i := range n {
		fd, err := open(args[0], unix.O_RDWR)
		exitOnError(err)
		exitOnError(unix.Close(fd))
		if err := retryInterrupted(func() error { return unix.Flock(other, unix.LOCK_EX|unix.LOCK_NB) }); err != nil {
			fmt.Printf("try %d: %v\n", i, err)
			return 1
		}
		exitOnError(unix.Flock(other, unix.LOCK_UN))
	}
	return 0
}

// fcntlProgram locks a byte range, and exits with the errno. KIND is "r" or "w" for a try-lock, or
// "R" or "W" for a blocking request. The prefix "o" selects an OFD lock. If the last argument is
// "hold", the program instead prints "held" once it has the lock, and waits to be killed.
//
// Arguments: PATH KIND START LEN [hold]
func fcntlProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	kind, cmd := args[1], unix.F_SETLK
	if kind[0] == 'o' {
		kind, cmd = kind[1:], unix.F_OFD_SETLK
	}
	if kind == "R" || kind == "W" {
		kind, cmd = strings.ToLower(kind), cmd+1 // F_SETLKW, F_OFD_SETLKW
	}

	start, err := strconv.ParseInt(args[2], 0, 64)
	exitOnError(err)
	length, err := strconv.ParseInt(args[3], 0, 64)
	exitOnError(err)
	lock := unix.Flock_t{Type: unix.F_RDLCK, Start: start, Len: length}
	if kind == "w" {
		lock.Type = unix.F_WRLCK
	}

	err = retryInterrupted(func() error { return unix.FcntlFlock(uintptr(fd), cmd, &lock) })
	var errno unix.Errno
	if errors.As(err, &errno) {
		return int(errno)
	}
	if len(args) > 4 {
		fmt.Println("held")
		time.Sleep(time.Hour)
	}
	return 0
}

// waitWhileClosingProgram waits for a whole-file fcntl lock in one thread, while another thread
// keeps closing duplicates of the descriptor. Once the lock is granted, the program closes the
// file, prints "closed" and waits to be killed.
//
// Arguments: PATH
func waitWhileClosingProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	locked := make(chan error)
	go func() {
		locked <- retryInterrupted(func() error { return unix.FcntlFlock(uintptr(fd), unix.F_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK}) })
	}()
	for {
		select {
		case err := <-locked:
			exitOnError(err)
			exitOnError(unix.Close(fd))
			fmt.Println("closed")
			time.Sleep(time.Hour)
		case <-time.After(5 * time.Millisecond):
			other, err := unix.Dup(fd)
			exitOnError(err)
			exitOnError(unix.Close(other))
		}
	}
}

// checkWholeReadsProgram reads a value repeatedly until SIGINT, and fails on a torn read. It opens
// a new descriptor for each read, unless the last argument is "keep". A valid value is empty or
// consists of one repeated letter: 100 bytes of "a", 200 bytes of "b", and so on.
//
// Arguments: PATH [keep]
func checkWholeReadsProgram(args []string) int {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, unix.SIGINT)
	reads := 0
	kept, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)
	buf := make([]byte, 1<<20)
	for {
		select {
		case <-stop:
			fmt.Println(reads, "reads")
			return 0
		default:
		}

		fd := kept
		if len(args) == 1 {
			fd, err = open(args[0], unix.O_RDONLY)
			exitOnError(err)
		}
		n := 0
		exitOnError(retryInterrupted(func() (err error) { n, err = unix.Pread(fd, buf, 0); return err }))
		if fd != kept {
			exitOnError(unix.Close(fd))
		}
		reads++

		v := buf[:n]
		if n == 0 {
			continue
		}
		if want := int(v[0]-'a'+1) * 100; n != want {
			fmt.Printf("%d bytes of %q, want %d\n", n, v[0], want)
			return 1
		}
		for _, c := range v {
			if c != v[0] {
				fmt.Printf("value of %q has a %q in it\n", v[0], c)
				return 1
			}
		}
	}
}

// truncateProgram calls truncate(2) on a path, and checks that the call fails with the given errno.
//
// Arguments: PATH ERRNO
func truncateProgram(args []string) int {
	err := unix.Truncate(args[0], 0)
	want, parseErr := strconv.Atoi(args[1])
	exitOnError(parseErr)
	if err != unix.Errno(want) {
		fmt.Println("truncate:", err)
		return 1
	}
	return 0
}

// fsyncProgram opens PATH with an EX lock and writes to it. It then creates the file MARK, waits
// until another process has removed that file, and calls fsync(2). The exit code is the errno.
//
// Arguments: PATH MARK
func fsyncProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	_, err = unix.Write(fd, []byte("mine"))
	exitOnError(err)
	exitOnError(os.WriteFile(args[1], nil, 0o666))
	for {
		if _, err := os.Stat(args[1]); err != nil {
			break
		}
		time.Sleep(time.Millisecond)
	}
	var errno unix.Errno
	if errors.As(unix.Fsync(fd), &errno) {
		return int(errno)
	}
	return 0
}

// asyncProgram opens an alias with the async option, and checks that a read fails with EAGAIN. It
// then creates the file MARK, polls until the lock is granted, and writes.
//
// Arguments: PATH MARK
func asyncProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	if _, err := unix.Pread(fd, make([]byte, 10), 0); err != unix.EAGAIN {
		fmt.Println("read before the grant:", err)
		return 1
	}
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | unix.POLLOUT}}
	if n, err := unix.Poll(fds, 0); n != 0 || err != nil {
		fmt.Printf("poll before the grant: %v, revents %#x\n", err, fds[0].Revents)
		return 1
	}
	exitOnError(os.WriteFile(args[1], nil, 0o666))
	exitOnError(retryInterrupted(func() error { _, err := unix.Poll(fds, -1); return err }))
	fmt.Printf("granted, revents %#x\n", fds[0].Revents)
	_, err = unix.Write(fd, []byte("new"))
	exitOnError(err)
	exitOnError(unix.Close(fd))
	return 0
}

// flockProgram calls flock(2) on an inherited descriptor, and exits with the errno. HOW is "share",
// "exclusive", "try" (exclusive and non-blocking) or "unlock".
//
// Arguments: FD HOW
func flockProgram(args []string) int {
	fd, err := strconv.Atoi(args[0])
	exitOnError(err)
	how := map[string]int{
		"share": unix.LOCK_SH, "exclusive": unix.LOCK_EX, "try": unix.LOCK_EX | unix.LOCK_NB, "unlock": unix.LOCK_UN,
	}[args[1]]
	var errno unix.Errno
	if errors.As(retryInterrupted(func() error { return unix.Flock(fd, how) }), &errno) {
		return int(errno)
	}
	return 0
}

// pollErrorProgram waits in poll(2) for an error on the inherited descriptor FD. It prints "lost"
// if the error indicates a lost lock.
//
// Arguments: FD
func pollErrorProgram(args []string) int {
	fd, err := strconv.Atoi(args[0])
	exitOnError(err)
	fds := []unix.PollFd{{Fd: int32(fd)}}
	exitOnError(retryInterrupted(func() error { _, err := unix.Poll(fds, -1); return err }))
	if fds[0].Revents == unix.POLLERR|unix.POLLHUP {
		fmt.Println("lost")
		return 0
	}
	fmt.Printf("revents %#x\n", fds[0].Revents)
	return 1
}

// repeatProgram accesses PATH N times. CALL is "stat", "read" (through one descriptor), "cat"
// (open, read and close) or "list".
//
// Arguments: PATH N CALL
func repeatProgram(args []string) int {
	n, err := strconv.Atoi(args[1])
	exitOnError(err)
	fd, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)
	buf := make([]byte, 65536)
	if args[2] == "stat" { // a file's size is not cached while a descriptor has yet to read it
		exitOnError(unix.Close(fd))
	}

	once := map[string]func() error{
		"stat": func() error { return unix.Stat(args[0], new(unix.Stat_t)) },
		"read": func() error { _, err := unix.Pread(fd, buf, 0); return err },
		"cat": func() error {
			fd, err := unix.Open(args[0], unix.O_RDONLY, 0)
			if err == nil {
				_, err = unix.Pread(fd, buf, 0)
				err = errors.Join(err, unix.Close(fd))
			}
			return err
		},
		"list": func() error {
			if _, err := unix.Seek(fd, 0, 0); err != nil {
				return err
			}
			_, err := unix.Getdents(fd, buf)
			return err
		},
	}[args[2]]

	for range n {
		exitOnError(retryInterrupted(once))
	}
	return 0
}

// flockUnderSignalsProgram waits for a flock on the file given as its argument, and then prints
// "granted". While it waits, it sends itself a signal every 5 ms. The runtime installs its signal
// handlers with SA_RESTART, so the kernel restarts the call each time.
func flockUnderSignalsProgram(args []string) int {
	runtime.LockOSThread()
	signal.Notify(make(chan os.Signal, 1), unix.SIGUSR1)
	fd, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)

	tid := unix.Gettid()
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(5 * time.Millisecond):
				exitOnError(unix.Tgkill(unix.Getpid(), tid, unix.SIGUSR1))
			}
		}
	}()

	fmt.Println("waiting")
	exitOnError(retryInterrupted(func() error { return unix.Flock(fd, unix.LOCK_EX) }))
	close(done)
	fmt.Println("granted")
	return 0
}
