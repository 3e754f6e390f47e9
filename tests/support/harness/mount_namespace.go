package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// namespaceEnv is set for processes in a mount namespace that the harness created.
const (
	namespaceEnv   = "LOCKFS_TEST_OWN_MOUNTS"
	namespaceIsNew = "new" // its value in the namespace's first test process
	namespaceIsSet = "1"   // its value in that process's children
)

// EnterMountNamespace re-executes the test binary in a new mount namespace. The original process
// exits with the child's exit code, and the call returns only in the child.
//
// This hides the tests' mounts from the rest of the machine. Otherwise, any unrelated process that
// created a mount namespace would get copies of those mounts, and would keep them alive.
//
// Without permission to create a namespace, the function simply returns. The tests then lack
// permission to mount anything, so there is nothing to isolate.
func EnterMountNamespace() {
	switch own := os.Getenv(namespaceEnv); {
	case own == namespaceIsNew:
		unmountCopies()
		if err := os.Setenv(namespaceEnv, namespaceIsSet); err != nil {
			exitWith(err)
		}
		return
	case own != "", os.Geteuid() != 0:
		return
	}

	self, err := os.Executable()
	if err != nil {
		exitWith(err)
	}
	runtime.LockOSThread() // Pdeathsig fires when the thread that started the child exits
	cmd := exec.Command(self, os.Args[1:]...)
	cmd.Env = append(os.Environ(), namespaceEnv+"="+namespaceIsNew)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}

	var exited *exec.ExitError
	switch err := cmd.Run(); {
	case err == nil:
		os.Exit(0)
	case errors.As(err, &exited):
		os.Exit(max(exited.ExitCode(), 1))
	}
}

// UseOwnSharedMemory mounts a small tmpfs on /dev/shm until the end of the test, so that
// FillSharedMemory affects no other program. It requires EnterMountNamespace, and must not be used
// while parallel tests run.
func UseOwnSharedMemory(t testing.TB) {
	fixture.NeedNamespaces(t)
	if os.Getenv(namespaceEnv) == "" {
		t.Fatal("TestMain must call EnterMountNamespace")
	}
	if err := unix.Mount("own", "/dev/shm", "tmpfs", 0, fmt.Sprint("size=", sharedMemorySize)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount("/dev/shm", unix.MNT_DETACH) }) // the namespace is discarded anyway
}

const sharedMemorySize = 1 << 20

// FillSharedMemory fills the /dev/shm that UseOwnSharedMemory mounted, and keeps it full while it
// calls the given function. It holds the existing files open, so that removing them frees no space.
func FillSharedMemory(t testing.TB, during func()) {
	const filler = "/dev/shm/filler"
	defer os.Remove(filler)
	others, _ := filepath.Glob("/dev/shm/*")
	for _, name := range others {
		if f, err := os.Open(name); err == nil {
			defer f.Close()
		}
	}
	if err := os.WriteFile(filler, make([]byte, sharedMemorySize+1), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("/dev/shm is not full: %v", err)
	}
	during()
}

func exitWith(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// unmountCopies unmounts this namespace's copies of lockfs mounts that belong to unrelated daemons.
// Otherwise the copies would outlive those daemons.
func unmountCopies() {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		exitWith(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); f[2] == "fuse.lockfs" {
			_ = unix.Unmount(f[1], unix.MNT_DETACH) // its daemon may have unmounted it already
		}
	}
}
