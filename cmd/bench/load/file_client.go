package load

import (
	"fmt"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/sysmon"
)

// Files is a [Dial] function that uses the files in a directory as locks. With the address
// "open:DIR", the client locks by opening and closing a file, as in lockfs. With "flock:DIR", it
// calls flock(2) on a descriptor that stays open.
func Files(address string) (Client, error) {
	by, dir, _ := strings.Cut(address, ":")
	switch by {
	case "open":
		return &fileClient{dir: dir}, nil
	case "flock":
		return &fileClient{dir: dir, flock: true}, nil
	}
	return nil, fmt.Errorf("%q: expected open:DIR or flock:DIR", address)
}

// PrepareProcess tunes the Go runtime of a worker process that uses [Files], so that the benchmark
// measures only the kernel and the daemon. It makes three changes:
//
//   - It disables automatic garbage collection. Call [CollectGarbage] between rounds.
//   - It sets GOMAXPROCS to 1, so that the runtime does not wake other threads after a slow system
//     call. With 64 workers, this saves 10% of the machine's CPU time. The saving is lost if a
//     goroutine is locked to a thread.
//   - It slows down the runtime's sysmon thread, which saves another 5%.
//
// The worker must have nothing else to run, because [Files] bypasses the scheduler with RawSyscall.
func PrepareProcess() {
	debug.SetGCPercent(-1)
	runtime.GOMAXPROCS(1)
	_ = sysmon.SlowDown(time.Second) // needs root; without it, results are slightly lower
}

// CollectGarbage must be called between rounds, because PrepareProcess disables automatic garbage
// collection.
func CollectGarbage() { runtime.GC() }

// A fileClient is a Client whose locks and values are files in one directory.
type fileClient struct {
	dir         string
	flock       bool
	open        []uintptr // descriptors to close with the client
	createdDirs []string  // removed by Close if they are empty
}

func (f *fileClient) Close() error {
	for _, fd := range f.open {
		closeFD(fd)
	}
	for _, dir := range f.createdDirs {
		_ = unix.Rmdir(dir) // fails if another client still uses the directory
	}
	return nil
}

// The benchmark creates its files and directories with these permissions.
const (
	fileMode = 0o666
	dirMode  = 0o777
)

func (f *fileClient) Lock(name string) (Lock, error) {
	l, err := f.pathOf(name)
	if err != nil {
		return nil, err
	}
	// Opening with O_RDONLY creates the file without locking it.
	fd, errno := openFile(l.path, unix.O_RDONLY|unix.O_CREAT)
	if errno != 0 {
		return nil, fmt.Errorf("make %s: %w", l.name, errno)
	}
	if f.flock {
		f.open = append(f.open, fd)
		return &flockLock{fileName: l, fd: fd}, nil
	}
	closeFD(fd)
	return &openLock{fileName: l, flags: unix.O_RDWR}, nil
}

func (f *fileClient) Fresh(name string) (Lock, error) {
	l, err := f.pathOf(name)
	if err != nil {
		return nil, err
	}
	if f.flock {
		return &flockLock{fileName: l, fd: noFD, isFresh: true}, nil
	}
	return &openLock{fileName: l, flags: unix.O_RDWR | unix.O_CREAT, fd: noFD}, nil
}

// pathOf returns the full path for a lock or value name, creating its parent directory if
// necessary.
func (f *fileClient) pathOf(name string) (fileName, error) {
	full := filepath.Join(f.dir, name)
	if dir := filepath.Dir(full); dir != f.dir && !slices.Contains(f.createdDirs, dir) {
		if err := unix.Mkdir(dir, dirMode); err != nil && err != unix.EEXIST {
			return fileName{}, fmt.Errorf("mkdir %s: %w", dir, err)
		}
		f.createdDirs = append(f.createdDirs, dir)
	}
	path, err := unix.BytePtrFromString(full)
	return fileName{path, full}, err
}

// A fileName holds a path in two forms: NUL-terminated for system calls, and as a string.
type fileName struct {
	path *byte
	name string
}

func (n fileName) Remove() error { return unix.Unlink(n.name) }

// noFD marks a descriptor field as not open.
const noFD = ^uintptr(0)

// An openLock is acquired by open(2) and released by close(2).
type openLock struct {
	fileName
	flags int
	fd    uintptr
}

func (l *openLock) Acquire() error {
	fd, errno := openFile(l.path, l.flags)
	if errno != 0 {
		return fmt.Errorf("open %s: %w", l.name, errno)
	}
	l.fd = fd
	return nil
}

func (l *openLock) Try() (bool, error) {
	fd, errno := openFile(l.path, l.flags|unix.O_NONBLOCK)
	if errno == unix.EAGAIN {
		return false, nil
	}
	if errno != 0 {
		return false, fmt.Errorf("open %s: %w", l.name, errno)
	}
	l.fd = fd
	return true, nil
}

func (l *openLock) Release() error {
	if errno := closeFD(l.fd); errno != 0 {
		return fmt.Errorf("close %s: %w", l.name, errno)
	}
	return nil
}

// A flockLock is acquired and released with flock(2). If isFresh is set, Acquire also opens the
// file and Release closes it.
type flockLock struct {
	fileName
	fd      uintptr
	isFresh bool
}

func (l *flockLock) Acquire() error {
	_, err := l.lock(unix.LOCK_EX)
	return err
}

func (l *flockLock) Try() (bool, error) { return l.lock(unix.LOCK_EX | unix.LOCK_NB) }

func (l *flockLock) lock(how uintptr) (bool, error) {
	if l.fd == noFD {
		fd, errno := openFile(l.path, unix.O_RDONLY|unix.O_CREAT)
		if errno != 0 {
			return false, fmt.Errorf("open %s: %w", l.name, errno)
		}
		l.fd = fd
	}
	_, _, errno := unix.RawSyscall(unix.SYS_FLOCK, l.fd, how, 0)
	if errno == 0 {
		return true, nil
	}
	if l.isFresh {
		l.closeFile()
	}
	if errno == unix.EAGAIN {
		return false, nil
	}
	return false, fmt.Errorf("flock %s: %w", l.name, errno)
}

func (l *flockLock) closeFile() {
	if l.fd != noFD {
		closeFD(l.fd)
		l.fd = noFD
	}
}

func (l *flockLock) Release() error {
	if l.isFresh {
		l.closeFile()
		return nil
	}
	if _, _, errno := unix.RawSyscall(unix.SYS_FLOCK, l.fd, unix.LOCK_UN, 0); errno != 0 {
		return fmt.Errorf("unlock %s: %w", l.name, errno)
	}
	return nil
}

// Value returns a handle that keeps the file open for reading. Each Write opens the file again for
// writing, which takes the lock.
func (f *fileClient) Value(name string) (Value, error) { return f.openValue(name, 0) }

// LinearizableValue implements LinearizableClient.
func (f *fileClient) LinearizableValue(name string) (Value, error) {
	return f.openValue(name, unix.O_SYNC)
}

func (f *fileClient) openValue(name string, flags int) (Value, error) {
	n, err := f.pathOf(name)
	if err != nil {
		return nil, err
	}
	fd, errno := openFile(n.path, unix.O_RDONLY|unix.O_CREAT|flags)
	if errno != 0 {
		return nil, fmt.Errorf("open %s: %w", n.name, errno)
	}
	f.open = append(f.open, fd)
	return &fileValue{n, fd}, nil
}

type fileValue struct {
	fileName
	fd uintptr
}

func (v *fileValue) Read(p []byte) (int, error) {
	n, _, errno := unix.RawSyscall6(unix.SYS_PREAD64, v.fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), 0, 0, 0)
	if errno != 0 {
		return 0, fmt.Errorf("read %s: %w", v.name, errno)
	}
	return int(n), nil
}

func (v *fileValue) Write(p []byte) error {
	fd, errno := openFile(v.path, unix.O_WRONLY)
	if errno != 0 {
		return fmt.Errorf("open %s: %w", v.name, errno)
	}
	_, _, errno = unix.RawSyscall(unix.SYS_WRITE, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
	if e := closeFD(fd); errno == 0 {
		errno = e
	}
	if errno != 0 {
		return fmt.Errorf("write %s: %w", v.name, errno)
	}
	return nil
}

// Reopened returns a handle that opens the file without O_SYNC for each Read.
func (v *fileValue) Reopened() Value { return reopenedValue{v} }

type reopenedValue struct{ *fileValue }

func (v reopenedValue) Read(p []byte) (int, error) {
	fd, errno := openFile(v.path, unix.O_RDONLY)
	if errno != 0 {
		return 0, fmt.Errorf("open %s: %w", v.name, errno)
	}
	defer closeFD(fd)
	opened := fileValue{v.fileName, fd}
	return opened.Read(p)
}

// Cached returns a handle that caches the value in memory.
func (v *fileValue) Cached() Value { return &cachedValue{fileValue: v} }

// A cachedValue serves reads from memory for as long as the ctime of the file is unchanged.
type cachedValue struct {
	*fileValue
	ctime unix.Timespec
	copy  []byte
	st    unix.Stat_t
}

// Read returns the value, from memory if the file's ctime has not changed. It fetches the ctime
// before the value, so that the cached copy is never older than the ctime stored with it.
func (k *cachedValue) Read(p []byte) (int, error) {
	if _, _, errno := unix.RawSyscall(unix.SYS_FSTAT, k.fd, uintptr(unsafe.Pointer(&k.st)), 0); errno != 0 {
		return 0, fmt.Errorf("stat %s: %w", k.name, errno)
	}
	if k.st.Ctim != k.ctime {
		n, err := k.fileValue.Read(p)
		if err != nil {
			return 0, err
		}
		k.ctime, k.copy = k.st.Ctim, append(k.copy[:0], p[:n]...)
	}
	return copy(p, k.copy), nil
}

func openFile(path *byte, flags int) (fd uintptr, errno unix.Errno) {
	at := unix.AT_FDCWD
	fd, _, errno = unix.RawSyscall6(unix.SYS_OPENAT, uintptr(at), uintptr(unsafe.Pointer(path)), uintptr(flags|unix.O_CLOEXEC), fileMode, 0, 0)
	return fd, errno
}

func closeFD(fd uintptr) unix.Errno {
	_, _, errno := unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
	return errno
}
