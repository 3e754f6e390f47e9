package limits

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// This file contains the client programs. They take the arguments UID KIND MOUNTPOINT, and run as
// that user in the lock view's mount.

func becomeUser(args []string) {
	uid, err := strconv.Atoi(args[0])
	var files unix.Rlimit
	err = errors.Join(err, unix.Getrlimit(unix.RLIMIT_NOFILE, &files))
	files.Cur = files.Max
	err = errors.Join(err, unix.Setrlimit(unix.RLIMIT_NOFILE, &files), unix.Chdir(args[2]), syscall.Setgid(uid), syscall.Setuid(uid))
	if err != nil {
		panic(err)
	}
}

// open opens a file and leaves it open. If the callback is not nil, it is called with the
// descriptor.
func open(path string, flags int, use func(fd int) error) error {
	fd, err := unix.Open(path, flags, 0o644)
	if err != nil || use == nil {
		return err
	}
	return use(fd)
}

func writeBytes(n int) func(fd int) error {
	data := make([]byte, n)
	return func(fd int) error {
		_, err := unix.Write(fd, data)
		return err
	}
}

func readByte(fd int) error {
	_, err := unix.Read(fd, make([]byte, 1))
	return err
}

func thenClose(use func(fd int) error) func(fd int) error {
	return func(fd int) error { return errors.Join(use(fd), unix.Close(fd)) }
}

// ownName returns the path of this user's i-th file, with a name of nearly the maximum length.
// Files are spread over the directories that makeDirs creates, because the kernel serializes
// creates within one directory.
func ownName(i int) string { return fmt.Sprintf("%d/%010d.%0240d", i%dirs, os.Getuid(), i) }

const (
	dirs     = 16
	makeDirs = `mkdir -m 777 $M/{0..15}`
	create   = unix.O_CREAT | unix.O_WRONLY
)

// things maps the name of each limited resource to a function that consumes one more unit of it,
// such as one descriptor or one file. The argument is the index of that unit.
var things = map[string]func(i int) error{
	"descriptors":  func(int) error { return open("job", unix.O_RDONLY, nil) },
	"aliases":      func(i int) error { return open(fmt.Sprintf("job@pr,wait=%ds", i+1), unix.O_PATH, nil) },
	"streams":      func(int) error { return open(".lockfs/events", unix.O_RDONLY, nil) },
	"texts":        func(int) error { return open(".lockfs/status", unix.O_RDONLY, nil) },
	"listings":     func(int) error { return open(".lockfs/held", unix.O_RDONLY|unix.O_DIRECTORY, nil) },
	"reads-of-one": func(int) error { return open("large", unix.O_RDONLY, readByte) },
	"writes":       func(i int) error { return open(fmt.Sprint("w", os.Getuid(), ".", i), create, writeBytes(100_000)) },
	"threads":      func(int) error { return open("held@pr", unix.O_RDONLY, nil) },
	"locks":        func(int) error { return open("job@nl", unix.O_RDONLY, nil) },
	"readers":      func(int) error { return open("job@pr", unix.O_RDONLY, nil) },
	"waiters":      func(int) error { return open("held@pr,async", unix.O_RDONLY, nil) },
	"orphans":      func(int) error { return open("shared@pr,persistent", unix.O_RDONLY, unix.Close) },
	"files":        func(i int) error { return unix.Mknod(ownName(i), unix.S_IFREG|0o644, 0) },
	"file-locks":   func(i int) error { return open(ownName(i), unix.O_RDWR, nil) },
	// This value size makes Go's allocator waste the most memory.
	"bytes": func(i int) error { return open(ownName(i), create, thenClose(writeBytes(32<<10+1))) },
	"reads": func(i int) error {
		name := fmt.Sprint("v", os.Getuid(), ".", i)
		return errors.Join(open(name, create, thenClose(writeBytes(100_000))), open(name, unix.O_RDONLY, readByte))
	},
	"ranges": func(i int) error {
		return unix.FcntlFlock(uintptr(records()), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: int64(2 * i), Len: 1})
	},
	"removed": func(i int) error {
		name := fmt.Sprint("r", os.Getuid(), ".", i)
		if err := open(name, create, thenClose(writeBytes(100_000))); err != nil {
			return err
		}
		return open(name, unix.O_RDONLY, func(fd int) error {
			if err := unix.Unlink(name); err != nil {
				return err
			}
			_, err := unix.Read(fd, make([]byte, 200_000))
			return err
		})
	},
}

// records returns a descriptor of the file used for byte-range locks, or -1 if it cannot be opened.
var records = sync.OnceValue(func() int {
	fd, _ := unix.Open("job", unix.O_RDONLY, 0)
	return fd
})

// threadCounts says how many threads takeProgram uses to exhaust each kind of limit. The default is
// one. The "threads" kind needs many, because each request that the daemon accepts blocks its
// thread forever, so a thread can make only one.
var threadCounts = map[string]int{"threads": 200, "files": dirs, "file-locks": 64, "bytes": 8}

// takeProgram consumes items of one KIND, such as files, until the daemon refuses a request. It
// then prints the number of items and the errno, and keeps holding the items. The items are
// numbered from FIRST.
//
// Arguments: UID KIND MOUNTPOINT FIRST
func takeProgram(args []string) int {
	becomeUser(args)
	var next, taken atomic.Int64
	first, _ := strconv.ParseInt(args[3], 10, 64)
	next.Store(first)

	threads := max(threadCounts[args[1]], 1)
	refusals := make(chan error, threads)
	for range threads {
		go func() {
			for {
				if err := things[args[1]](int(next.Add(1) - 1)); err == nil {
					taken.Add(1)
				} else if !errors.Is(err, unix.EINTR) {
					refusals <- err
					return
				}
			}
		}()
	}

	err := <-refusals
	for i := 1; i < threads && args[1] != "threads"; i++ {
		err = errors.Join(err, <-refusals)
	}
	var errno unix.Errno
	errors.As(err, &errno)
	fmt.Println(taken.Load(), unix.ErrnoName(errno))
	time.Sleep(time.Hour)
	return 0
}

// floods lists, by name, the kinds of request with which a user can flood the mount. Each function
// makes one request. Its argument is the index of the calling thread.
var floods = map[string]func(thread int) error{
	"lookups":  func(int) error { return unix.Access("job@pr", unix.F_OK) },
	"locks":    openAndClose("job@pr"),
	"status":   openAndClose(".lockfs/status"),
	"listings": func(int) error { return open(".lockfs/held", unix.O_RDONLY|unix.O_DIRECTORY, unix.Close) },
	"commits":  func(thread int) error { return open(ownName(thread), create|unix.O_TRUNC, thenClose(writeBytes(100))) },
	"values": func(thread int) error {
		return open(ownName(thread), create|unix.O_TRUNC, thenClose(writeBytes(128<<10)))
	},
}

// crowdFloods lists, by name, requests with which a user can flood the mount. Unlike those in the
// floods map, these requests target files on which holdCrowd has taken thousands of locks. The
// flooding process holds some of those locks itself. If the name starts with "heir-", the process
// has inherited them.
var crowdFloods = map[string]func(thread int) error{
	"shared-locks":    openAndClose("crowd/shared@pr"),
	"tries":           openAndClose("crowd/shared@ex,wait=0"),
	"waits":           openAndClose("crowd/shared@ex,async"),
	"timed-waits":     openAndClose("crowd/shared@ex,wait=100ms"),
	"directory-tries": openAndClose("crowd@ex,wait=0"),
	"directory-waits": openAndClose("crowd@ex,async"),
	"heir-tries":      openAndClose("crowd@ex,wait=0"),
	"heir-waits":      openAndClose("crowd@ex,wait=10ms"),
	"tokens":          openAndClose("crowd/shared@token"),
	"holder-lists":    openAndClose(".lockfs/held/crowd/shared"),
	"file-lists":      openAndClose(".lockfs/held/crowd"),
	"removals":        func(int) error { return unix.Unlink("crowd/shared") },
	"moves":           func(int) error { return unix.Rename("crowd", "0/crowd") },
	"holder-attributes": func(int) error {
		_, err := unix.Getxattr("crowd/shared", "user.lockfs.holders", make([]byte, 1<<16))
		return err
	},
}

func openAndClose(path string) func(int) error {
	return func(int) error { return open(path, unix.O_RDONLY, unix.Close) }
}

// holdCrowd takes 5,000 shared locks on one file, and 5,000 more on other files in the same
// directory.
func holdCrowd(name string) {
	var threads sync.WaitGroup
	for thread := range 20 {
		threads.Go(func() {
			for i := range 500 {
				path := [2]string{"crowd/shared", fmt.Sprintf("crowd/%s.%d.%d", name, thread, i)}[i%2]
				_ = unix.Mknod(path, unix.S_IFREG|0o644, 0) // it may exist
				if err := open(path+"@pr", unix.O_RDONLY, nil); err != nil && !errors.Is(err, unix.EINTR) {
					panic(err)
				}
			}
		})
	}
	threads.Wait()
}

// crowdProgram takes thousands of locks (see holdCrowd), prints "held", and keeps the locks for an
// hour.
func crowdProgram(args []string) int {
	becomeUser(args)
	holdCrowd(args[1])
	fmt.Println("held")
	time.Sleep(time.Hour)
	return 0
}

// floodProgram makes requests from 256 threads for ten minutes. It prints "begun" once all threads
// have started and the first request has completed.
func floodProgram(args []string) int {
	becomeUser(args)
	request := floods[args[1]]
	if request == nil {
		request = crowdFloods[args[1]]
	}
	if isHeir := len(args) > 3; crowdFloods[args[1]] != nil && !isHeir {
		if holdCrowd("flood"); strings.HasPrefix(args[1], "heir-") {
			return runHeir()
		}
	}

	var begun sync.WaitGroup
	begun.Add(1)
	noteAnswer := sync.OnceFunc(begun.Done)
	for thread := range 256 {
		begun.Add(1)
		go func() {
			for begun.Done(); ; noteAnswer() {
				_ = request(thread) // a refused request is part of a flood, too
			}
		}()
	}
	begun.Wait()
	fmt.Println("begun")
	time.Sleep(10 * time.Minute)
	return 0
}

// runHeir re-executes this program as a child that inherits all open locks, with the extra argument
// "heir".
func runHeir() int {
	runtime.LockOSThread() // Pdeathsig fires when this thread exits
	child := exec.Command("/proc/self/exe", append(os.Args[1:], "heir")...)
	child.Stdout, child.Stderr, child.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	fmt.Println("the heir has ended:", child.Run())
	return 1
}

// latencyProgram prints the median and maximum time to lock a file, in nanoseconds. It always opens
// the same file, so the host has the lock cached. If KIND is "cold", it also locks a byte range,
// which always goes through the log.
//
// Arguments: UID KIND MOUNTPOINT
func latencyProgram(args []string) int {
	becomeUser(args)
	times := make([]time.Duration, 1001)
	for i := range times {
		time.Sleep(time.Millisecond) // like a program that does some work between locks
		begin := time.Now()
		err := open("own", unix.O_CREAT|unix.O_RDWR, thenClose(func(fd int) (err error) {
			if args[1] == "cold" {
				err = unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
			}
			times[i] = time.Since(begin)
			return err
		}))
		if err != nil && !errors.Is(err, unix.EINTR) {
			panic(err)
		}
	}
	slices.Sort(times)
	fmt.Println(int64(times[len(times)/2]), int64(times[len(times)-1]))
	return 0
}
