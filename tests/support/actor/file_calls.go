package actor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

var openFlags = map[string]int{
	"rdonly": unix.O_RDONLY, "wronly": unix.O_WRONLY, "rdwr": unix.O_RDWR, "creat": unix.O_CREAT, "excl": unix.O_EXCL,
	"trunc": unix.O_TRUNC, "append": unix.O_APPEND, "nonblock": unix.O_NONBLOCK, "sync": unix.O_SYNC, "directory": unix.O_DIRECTORY,
	"direct": unix.O_DIRECT,
}

func open(p *interpreter, a []string) (string, error) { return openPath(p, a[0], a[1], p.path(a[2])) }

func reopen(p *interpreter, a []string) (string, error) {
	return openPath(p, a[0], a[1], "/proc/self/fd/"+strconv.Itoa(p.fd(a[2])))
}

func openPath(p *interpreter, name, words, path string) (string, error) {
	flags := 0
	for _, f := range strings.Split(words, ",") {
		v, ok := openFlags[f]
		if !ok {
			return "", fmt.Errorf("no flag %s", f)
		}
		flags |= v
	}
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return "", err
	}
	p.fds[name] = fd
	return "", nil
}

func dup(p *interpreter, a []string) (string, error) {
	fd, err := unix.Dup(p.fd(a[0]))
	if err == nil {
		p.fds[a[1]] = fd
	}
	return "", err
}

func closeFD(p *interpreter, a []string) (string, error) {
	err := unix.Close(p.fd(a[0]))
	delete(p.fds, a[0])
	return "", err
}

// Quote formats the data from a read as a quoted string. A run of more than eight identical bytes
// is abbreviated as {CHARACTER*COUNT}, and a NUL byte appears as 0.
func Quote(b []byte) string {
	var s strings.Builder
	s.WriteByte('"')
	for i := 0; i < len(b); {
		n := 1
		for i+n < len(b) && b[i+n] == b[i] {
			n++
		}
		c := string(b[i])
		switch b[i] {
		case 0:
			c = "0"
		case '\n':
			c = `\n`
		}
		if n > 8 {
			fmt.Fprintf(&s, "{%s*%d}", c, n)
		} else {
			s.WriteString(strings.Repeat(c, n))
		}
		i += n
	}
	s.WriteByte('"')
	return s.String()
}

func read(p *interpreter, a []string) (string, error) {
	b := make([]byte, parseNumber(a[1]))
	n, err := unix.Read(p.fd(a[0]), b)
	return Quote(b[:max(n, 0)]), err
}

func pread(p *interpreter, a []string) (string, error) {
	b := make([]byte, parseNumber(a[2]))
	n, err := unix.Pread(p.fd(a[0]), b, parseNumber(a[1]))
	return Quote(b[:max(n, 0)]), err
}

// writeResult formats the result of a write. It returns the number of bytes written if the write
// was short, and an empty string otherwise.
func writeResult(n, all int, err error) (string, error) {
	if err == nil && n < all {
		return strconv.Itoa(n), nil
	}
	return "", err
}

func write(p *interpreter, a []string) (string, error) {
	n, err := unix.Write(p.fd(a[0]), []byte(a[1]))
	return writeResult(n, len(a[1]), err)
}

func pwrite(p *interpreter, a []string) (string, error) {
	n, err := unix.Pwrite(p.fd(a[0]), []byte(a[2]), parseNumber(a[1]))
	return writeResult(n, len(a[2]), err)
}

func fill(p *interpreter, a []string) (string, error) {
	b := []byte(strings.Repeat(a[2], int(parseNumber(a[3]))))
	n, err := unix.Pwrite(p.fd(a[0]), b, parseNumber(a[1]))
	return writeResult(n, len(b), err)
}

func seek(p *interpreter, a []string) (string, error) {
	whence := slices.Index([]string{"set", "cur", "end", "data", "hole"}, a[2])
	n, err := unix.Seek(p.fd(a[0]), parseNumber(a[1]), whence)
	return strconv.FormatInt(n, 10), err
}

func fsync(p *interpreter, a []string) (string, error) { return "", unix.Fsync(p.fd(a[0])) }
func ftruncate(p *interpreter, a []string) (string, error) {
	return "", unix.Ftruncate(p.fd(a[0]), parseNumber(a[1]))
}
func truncate(p *interpreter, a []string) (string, error) {
	return "", unix.Truncate(p.path(a[0]), parseNumber(a[1]))
}

func size(p *interpreter, a []string) (string, error) {
	var st unix.Stat_t
	err := unix.Stat(p.path(a[0]), &st)
	return strconv.FormatInt(st.Size, 10), err
}

func fsize(p *interpreter, a []string) (string, error) {
	var st unix.Stat_t
	err := unix.Fstat(p.fd(a[0]), &st)
	return strconv.FormatInt(st.Size, 10), err
}

func mapFile(p *interpreter, a []string) (string, error) {
	b, err := unix.Mmap(p.fd(a[0]), 0, int(parseNumber(a[1])), unix.PROT_READ, harness.MmapReadFlag())
	if err != nil {
		return "", err
	}
	text := Quote(b)
	return text, unix.Munmap(b)
}

// sendfile goes through a pipe, because a copy to a regular file needs a lock.
func sendfile(p *interpreter, a []string) (string, error) {
	const limit = 1 << 20
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		return "", err
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	if _, err := unix.FcntlInt(uintptr(pipe[1]), unix.F_SETPIPE_SZ, limit); err != nil {
		return "", err
	}

	n, err := unix.Sendfile(pipe[1], p.fd(a[0]), new(int64), limit)
	if err != nil {
		return "", err
	}
	b := make([]byte, n)
	_, err = unix.Read(pipe[0], b)
	return Quote(b), err
}

func setValue(p *interpreter, a []string) (string, error) {
	_, err := ioc.SetValue(p.fd(a[0]), []byte(a[1]))
	return "", err
}

func unlink(p *interpreter, a []string) (string, error) { return "", unix.Unlink(p.path(a[0])) }
func mkdir(p *interpreter, a []string) (string, error)  { return "", unix.Mkdir(p.path(a[0]), 0o755) }
func rmdir(p *interpreter, a []string) (string, error)  { return "", unix.Rmdir(p.path(a[0])) }
func rename(p *interpreter, a []string) (string, error) {
	return "", unix.Rename(p.path(a[0]), p.path(a[1]))
}
func mknod(p *interpreter, a []string) (string, error) {
	return "", unix.Mknod(p.path(a[0]), unix.S_IFREG|0o644, 0)
}
func link(p *interpreter, a []string) (string, error) {
	return "", unix.Link(p.path(a[0]), p.path(a[1]))
}
func chmod(p *interpreter, a []string) (string, error) {
	return "", unix.Chmod(p.path(a[1]), uint32(parseNumber("0"+a[0])))
}

func fchmod(p *interpreter, a []string) (string, error) {
	return "", unix.Fchmod(p.fd(a[0]), uint32(parseNumber("0"+a[1])))
}

func fstat(p *interpreter, a []string) (string, error) {
	var st unix.Stat_t
	err := unix.Fstat(p.fd(a[0]), &st)
	return fmt.Sprintf("%o links=%d size=%d", st.Mode&0o7777, st.Nlink, st.Size), err
}

func list(p *interpreter, a []string) (string, error) {
	fd, err := unix.Open(p.path(a[0]), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	var names []string
	for buf := make([]byte, 1<<16); ; {
		n, err := unix.Getdents(fd, buf)
		if err != nil {
			return "", err
		}
		if n == 0 {
			break
		}
		_, _, names = unix.ParseDirent(buf[:n], -1, names)
	}
	slices.Sort(names)
	return "[" + strings.Join(names, " ") + "]", nil
}

func xattr(p *interpreter, a []string) (string, error) {
	b := make([]byte, 4096)
	n, err := unix.Getxattr(p.path(a[0]), a[1], b)
	return string(b[:max(n, 0)]), err
}

func fgetxattr(p *interpreter, a []string) (string, error) {
	b := make([]byte, 4096)
	n, err := unix.Fgetxattr(p.fd(a[0]), a[1], b)
	return string(b[:max(n, 0)]), err
}

func fsetxattr(p *interpreter, a []string) (string, error) {
	return "", unix.Fsetxattr(p.fd(a[0]), a[1], []byte(a[2]), 0)
}

func statfs(p *interpreter, a []string) (string, error) {
	var st unix.Statfs_t
	return "", unix.Statfs(p.path(a[0]), &st)
}
