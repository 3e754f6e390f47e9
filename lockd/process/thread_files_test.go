package process

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"testing"
)

func TestKeptCommFileNeverShowsAnOldName(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	child := exec.CommandContext(t.Context(), "sh", "-c", `read x; echo; read x; exec bash -c 'echo; read x; exit 0'`)
	input, err := child.StdinPipe()
	must(err)
	output, err := child.StdoutPipe()
	must(err)
	must(child.Start())

	pid := uint32(child.Process.Pid)
	lines := bufio.NewScanner(output)
	for _, want := range []string{"sh", "bash"} {
		_, err := fmt.Fprintln(input)
		must(err)
		lines.Scan()
		if got := readName(pid); got != want {
			t.Errorf("name = %q, want %q", got, want)
		}
	}

	// Pretend that the child had this process's ID, which was then reused.
	own := uint32(os.Getpid())
	stale := recentCommFiles.open(pid)
	stale.tid = own
	must(input.Close())
	must(child.Wait())
	if got := readName(pid); got != "" {
		t.Errorf("name after the exit = %q, want none", got)
	}
	slotCount := uint32(len(recentCommFiles.slots))
	recentCommFiles.slots[own%slotCount].Swap(stale).close()
	want, err := os.ReadFile("/proc/self/comm")
	must(err)
	if got := readName(own); got+"\n" != string(want) {
		t.Errorf("name of a reused ID = %q, want %q", got, want)
	}

	const maxPID = 1 << 22
	if got := readName(own + slotCount*maxPID); got != "" {
		t.Errorf("name of an unused ID in the same slot = %q, want none", got)
	}
}

func BenchmarkCommFiles(b *testing.B) {
	pid := uint32(os.Getpid())
	b.Run("kept", func(b *testing.B) {
		for b.Loop() {
			readName(pid)
		}
	})
	b.Run("reopened", func(b *testing.B) {
		for b.Loop() {
			file := recentCommFiles.open(pid)
			file.read(pid, make([]byte, 64))
			file.close()
		}
	})
}
