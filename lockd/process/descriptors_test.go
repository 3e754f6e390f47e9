package process

import (
	"bufio"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestFindsDescriptorsAfterMainThreadExits(t *testing.T) {
	const program = `
import ctypes, os, sys, threading
def work():
    while "State:\tZ" not in open("/proc/%d/status" % os.getpid()).read(): pass
    print("ended", flush=True)
    threading.Event().wait()
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(0)`
	shared, err := os.Create(t.TempDir() + "/shared")
	if err != nil {
		t.Fatal(err)
	}
	defer shared.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(shared.Fd()), &st); err != nil {
		t.Fatal(err)
	}
	fixture.NeedPrograms(t, "python3")
	child := exec.Command("python3", "-S", "-c", program)
	child.ExtraFiles = []*os.File{shared}
	out, err := child.StdoutPipe()
	if err == nil {
		err = child.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = child.Process.Kill(), child.Wait() }()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	sharers := FindSharers([]uint32{uint32(os.Getpid())}, File{Dev: st.Dev, Ino: st.Ino}, 0)
	if !slices.Contains(sharers, uint32(child.Process.Pid)) {
		t.Errorf("FindSharers = %v, want it to include %d", sharers, child.Process.Pid)
	}
}
