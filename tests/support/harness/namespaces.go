package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// namespaceEnv is set for processes in the namespaces that EnterNamespaces has created.
const (
	namespaceEnv   = "LOCKFS_TEST_OWN_NAMESPACES"
	namespaceIsNew = "new" // its value in their first test process
	namespaceIsSet = "1"   // its value in that process's children
)

// EnterNamespaces re-executes the test binary in new PID and mount namespaces, and returns only in
// the new process. [Main] calls it. A user other than root also gets a user namespace, in which
// that user is root and may mount.
//
// The PID namespace keeps the fence, and any bug in code that kills, from affecting the rest of the
// machine. It also ensures that no process outlives the tests. A shell runs as PID 1 and reaps
// orphans. The mount namespace hides the tests' mounts. Otherwise, any unrelated process that created
// a mount namespace would get copies of them, and would keep them alive.
//
// Without permission to create namespaces, the function simply returns, and NeedMounts skips the
// tests.
func EnterNamespaces() {
	switch os.Getenv(namespaceEnv) {
	case namespaceIsSet:
		return
	case namespaceIsNew:
		unmountCopies()
		if err := os.Setenv(namespaceEnv, namespaceIsSet); err != nil {
			exitWith(err)
		}
		return
	}

	unshare, err := fixture.PIDNamespaceCommand()
	if err != nil {
		return
	}
	args := slices.Concat(unshare, []string{"sh", "-c", `"$@"; exit $?`, "init"}, os.Args)
	exitWith(syscall.Exec(args[0], args, append(os.Environ(), namespaceEnv+"="+namespaceIsNew)))
}

// NeedMounts skips the test unless this machine can run daemons with mounts.
func NeedMounts(t testing.TB) {
	t.Helper()
	fixture.NeedFUSE(t)
	if os.Getenv(namespaceEnv) == "" {
		t.Fatal("TestMain must call harness.Main, because a daemon's fence may run only in a PID namespace")
	}
}

// UseOwnSharedMemory mounts a small tmpfs on /dev/shm until the end of the test, so that
// FillSharedMemory affects no other program. It must not be used while parallel tests run.
func UseOwnSharedMemory(t testing.TB) {
	NeedMounts(t)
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
