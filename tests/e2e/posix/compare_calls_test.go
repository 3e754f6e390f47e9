package posix

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// compareCallsProgram makes the same random calls in two directories. It prints the first call
// whose results differ, along with the calls that led up to it.
//
// Arguments: SEED STEPS DIR OTHER-DIR
func compareCallsProgram(args []string) int {
	seed, err := strconv.ParseUint(args[0], 10, 64)
	if err != nil {
		fmt.Println(err)
		return 2
	}
	steps, err := strconv.Atoi(args[1])
	if err != nil {
		fmt.Println(err)
		return 2
	}

	rnd := rand.New(rand.NewPCG(seed, 0))
	ring, noRing := newRing()
	if noRing != nil {
		fmt.Println("reads through io_uring(7) are not compared:", noRing)
	}
	dirs := [2]*comparedDir{{root: args[2], ring: ring, noRing: noRing}, {root: args[3], ring: ring, noRing: noRing}}

	var trace []string
	for n := range steps {
		if n == steps/2 {
			// Let the values age, because the kernel caches only those that are older than a
			// second.
			time.Sleep(1100 * time.Millisecond)
		}

		c := drawCall(rnd)
		var got [2]string
		for i, s := range dirs {
			got[i] = s.do(c)
		}
		trace = append(trace, fmt.Sprintf("%d %v: %.120s", n, c, got[0]))
		if got[0] != got[1] {
			fmt.Printf("%s\nthe other: %.200s\n", strings.Join(trace[max(0, len(trace)-40):], "\n"), got[1])
			return 1
		}
	}

	for _, s := range dirs {
		for _, fd := range s.fds {
			unix.Close(fd)
		}
	}
	return 0
}

// randomCall describes a system call. It has the arguments of every kind of call; op selects which
// are used.
type randomCall struct {
	op     string
	fd     int // selects one of the open descriptors
	a, b   string
	flags  int
	off    int64
	size   int
	letter byte
}

func (c randomCall) String() string {
	return fmt.Sprintf("%s fd=%d %s %s flags=%#x off=%d size=%d %c", c.op, c.fd, c.a, c.b, c.flags, c.off, c.size, c.letter)
}

// sibling returns the name for a new hard link, or the target for a new symbolic link.
func (c randomCall) sibling() string { return string('a' + c.letter%3) }

// callWeights are the relative frequencies of the calls.
var callWeights = []struct {
	op string
	n  int
}{
	{"open", 14}, {"close", 8}, {"read", 8}, {"pread", 8}, {"uring", 4}, {"write", 8}, {"pwrite", 8}, {"seek", 4}, {"ftruncate", 3}, {"truncate", 2},
	{"stat", 6}, {"fstat", 6}, {"unlink", 5}, {"rename", 6}, {"mkdir", 2}, {"rmdir", 2}, {"list", 3}, {"chmod", 1}, {"mmap", 3},
	{"flock", 6}, {"ofd", 6}, {"same", 3}, {"utimes", 1}, {"fsync", 1}, {"noreplace", 2}, {"link", 5}, {"symlink", 2}, {"readlink", 1},
}

// There is no d/f, because next to it the last name would be refused as a mistaken alias.
var names = []string{"a", "b", "c", "d", "d/a", "d/b", "d/e", "d/e/a", ".", "a/x", "a@ex", "d/f@nl,async"}

// drawCall returns a random call.
func drawCall(rnd *rand.Rand) randomCall {
	total := 0
	for _, w := range callWeights {
		total += w.n
	}
	n := rnd.IntN(total)
	c := randomCall{fd: rnd.IntN(6), a: names[rnd.IntN(len(names))], b: names[rnd.IntN(len(names))], letter: byte('a' + rnd.IntN(26))}
	for _, w := range callWeights {
		if n -= w.n; n < 0 {
			c.op = w.op
			break
		}
	}

	c.size = 1 + rnd.IntN(40)
	if rnd.IntN(6) == 0 {
		c.size = rnd.IntN(9000)
	}
	c.off = rnd.Int64N(60)
	if rnd.IntN(6) == 0 {
		c.off = rnd.Int64N(12000)
	}

	c.flags = []int{unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR}[rnd.IntN(4)]
	for _, f := range []int{unix.O_CREAT, unix.O_CREAT, unix.O_TRUNC, unix.O_APPEND, unix.O_EXCL} {
		if rnd.IntN(4) == 0 {
			c.flags |= f
		}
	}
	return c
}

// comparedDir is one of the two directories being compared, with the descriptors open in it.
type comparedDir struct {
	root   string
	fds    []int
	ring   *ring
	noRing error // why ring is nil, if it is; some systems forbid io_uring
}

// formatOutcome returns the error or the results of a call as text.
func formatOutcome(err error, what ...any) string {
	if err != nil {
		return fmt.Sprint("error: ", err)
	}
	return strings.TrimSpace(fmt.Sprintln(what...))
}

// path returns the path of a file in the directory. It avoids filepath.Join, which would drop a
// final ".". The kernel refuses to remove or rename a path that ends in ".", and that keeps random
// calls from affecting the directory itself or its parent.
func (s *comparedDir) path(name string) string { return s.root + "/" + name }

// do makes a call and returns, as text, the parts of its result that must be the same on every file
// system.
func (s *comparedDir) do(c randomCall) string {
	fd := -1
	if len(s.fds) > 0 {
		fd = s.fds[c.fd%len(s.fds)]
	}
	text := bytes.Repeat([]byte{c.letter}, c.size)
	var st unix.Stat_t
	if (c.op == "rename" || c.op == "noreplace") && filepath.Dir(c.a) != filepath.Dir(c.b) &&
		unix.Lstat(s.path(c.a), &st) == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR && st.Nlink > 1 {
		return "left out: the names of a file stay in one directory"
	}

	switch c.op {
	case "open":
		if len(s.fds) >= 6 {
			return s.do(randomCall{op: "close", fd: c.fd})
		}
		new, err := unix.Open(s.path(c.a), c.flags|unix.O_CLOEXEC, 0o640)
		switch {
		case err != nil:
		case isDir(new): // lockfs does not keep a directory that is removed while it is open
			unix.Close(new)
		default:
			s.fds = append(s.fds, new)
		}
		return formatOutcome(err)
	case "close":
		if fd >= 0 {
			s.fds = slices.DeleteFunc(s.fds, func(x int) bool { return x == fd })
		}
		return formatOutcome(unix.Close(fd))
	case "read":
		n, err := unix.Read(fd, text)
		return formatOutcome(err, n, string(text[:max(n, 0)]))
	case "pread":
		n, err := unix.Pread(fd, text, c.off)
		return formatOutcome(err, n, string(text[:max(n, 0)]))
	case "uring":
		if s.noRing != nil {
			return formatOutcome(s.noRing)
		}
		n, err := s.ring.pread(fd, text, c.off)
		return formatOutcome(err, n, string(text[:n]))
	case "write":
		n, err := unix.Write(fd, text)
		return formatOutcome(err, n)
	case "pwrite":
		n, err := unix.Pwrite(fd, text, c.off)
		return formatOutcome(err, n)
	case "seek":
		n, err := unix.Seek(fd, c.off, c.size%3)
		return formatOutcome(err, n)
	case "ftruncate":
		return formatOutcome(unix.Ftruncate(fd, c.off))
	case "truncate":
		return formatOutcome(unix.Truncate(s.path(c.a), c.off))
	case "stat":
		err := unix.Lstat(s.path(c.a), &st)
		return formatOutcome(err, formatStat(&st))
	case "fstat":
		err := unix.Fstat(fd, &st)
		return formatOutcome(err, formatStat(&st))
	case "unlink":
		return formatOutcome(unix.Unlink(s.path(c.a)))
	case "link":
		return formatOutcome(unix.Link(s.path(c.a), filepath.Join(filepath.Dir(s.path(c.a)), c.sibling())))
	case "symlink":
		return formatOutcome(unix.Symlink(c.sibling(), s.path(c.a)))
	case "readlink":
		target, err := os.Readlink(s.path(c.a))
		return formatOutcome(errors.Unwrap(err), target)
	case "rename":
		return formatOutcome(unix.Rename(s.path(c.a), s.path(c.b)))
	case "noreplace":
		return formatOutcome(unix.Renameat2(unix.AT_FDCWD, s.path(c.a), unix.AT_FDCWD, s.path(c.b), unix.RENAME_NOREPLACE))
	case "mkdir":
		return formatOutcome(unix.Mkdir(s.path(c.a), 0o755))
	case "rmdir":
		return formatOutcome(unix.Rmdir(s.path(c.a)))
	case "list":
		return s.list(c.a)
	case "chmod":
		return formatOutcome(unix.Chmod(s.path(c.a), uint32([]int{0o600, 0o644, 0o750}[c.size%3])))
	case "mmap":
		return readMapping(fd)
	case "flock":
		return formatOutcome(unix.Flock(fd, []int{unix.LOCK_SH, unix.LOCK_EX, unix.LOCK_UN}[c.size%3]|unix.LOCK_NB))
	case "ofd":
		lk := unix.Flock_t{Type: int16([]int{unix.F_RDLCK, unix.F_WRLCK, unix.F_UNLCK}[c.size%3]), Start: c.off, Len: int64(c.size)}
		return formatOutcome(unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &lk))
	case "same":
		var other unix.Stat_t
		if unix.Fstat(fd, &st) != nil || unix.Stat(s.path(c.a), &other) != nil {
			return "none"
		}
		return formatOutcome(nil, st.Ino == other.Ino)
	case "utimes":
		ts := []unix.Timespec{{Sec: c.off}, {Sec: c.off + 1}}
		err := unix.UtimesNanoAt(unix.AT_FDCWD, s.path(c.a), ts, 0)
		if err == nil {
			err = unix.Stat(s.path(c.a), &st)
		}
		return formatOutcome(err, st.Mtim.Sec)
	case "fsync":
		return formatOutcome(unix.Fsync(fd))
	}
	panic(c.op)
}

func isDir(fd int) bool {
	var st unix.Stat_t
	return unix.Fstat(fd, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR
}

// formatStat returns the attributes that are the same on every file system.
func formatStat(st *unix.Stat_t) string {
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return fmt.Sprintf("dir %o", st.Mode)
	}
	return fmt.Sprintf("file %o %d, %d links", st.Mode, st.Size, st.Nlink)
}

func (s *comparedDir) list(name string) string {
	fd, err := unix.Open(s.path(name), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return formatOutcome(err)
	}
	defer unix.Close(fd)
	var found []string
	for buf := make([]byte, 1<<16); ; {
		n, err := unix.Getdents(fd, buf)
		if err != nil || n == 0 {
			slices.Sort(found)
			return formatOutcome(err, found)
		}
		_, _, found = unix.ParseDirent(buf[:n], -1, found)
	}
}

// readMapping returns the contents of a file as read through mmap(2).
func readMapping(fd int) string {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return formatOutcome(err)
	}
	if st.Size == 0 || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return "nothing to map"
	}
	b, err := unix.Mmap(fd, 0, int(st.Size), unix.PROT_READ, harness.MmapReadFlag())
	if err != nil {
		return formatOutcome(err)
	}
	text := string(b)
	return formatOutcome(unix.Munmap(b), text)
}
