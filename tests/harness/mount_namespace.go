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
)

// namespaceEnv is set in a mount namespace that EnterMountNamespace created.
const (
	namespaceEnv   = "LOCKFS_TEST_OWN_MOUNTS"
	namespaceIsNew = "new" // in the first process there
	namespaceIsSet = "1"   // in its child processes
)

// EnterMountNamespace runs this test binary again in a new mount namespace and exits with its exit
// code. In the new namespace it returns at once.
//
// So no other process can have copies of the test's mounts: every new mount namespace on the
// machine gets copies of all mounts of the namespace that it is created from. Without the
// permission to create a namespace the function just returns; then there are no mounts either.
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
	runtime.LockOSThread() // the child gets Pdeathsig when the thread that started it ends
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

// UseOwnSharedMemory puts a small file system on /dev/shm until the end of the test, so that
// FillSharedMemory harms no other program. It needs EnterMountNamespace, and no parallel tests.
func UseOwnSharedMemory(t testing.TB) {
	if os.Getenv(namespaceEnv) == "" {
		t.Skip("needs root, for a mount namespace of its own")
	}
	if err := unix.Mount("own", "/dev/shm", "tmpfs", 0, fmt.Sprint("size=", sharedMemorySize)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount("/dev/shm", unix.MNT_DETACH) }) // the namespace ends anyway
}

const sharedMemorySize = 1 << 20

// FillSharedMemory keeps the /dev/shm of UseOwnSharedMemory full while a function runs, even if
// files are removed there.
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

// unmountCopies unmounts, in this namespace, the copies of mounts that daemons elsewhere serve. The
// copies would outlive these daemons.
func unmountCopies() {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		exitWith(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); f[2] == "fuse.lockfs" {
			_ = unix.Unmount(f[1], unix.MNT_DETACH) // the mount may have gone with its daemon
		}
	}
}
