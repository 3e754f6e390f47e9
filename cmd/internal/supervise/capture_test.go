package supervise

import (
	"errors"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

func keepingOutput(limit int) setup { return setup{Job: Job{Capture: &Capture{Limit: limit}}} }

func TestCaptureKeepsTheStreamsApart(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, keepingOutput(4), `echo out; pause; echo err >&2`)
	r.expect("out")
	if rest := r.finish(); rest != "" {
		t.Errorf("further standard output = %q, want none", rest)
	}
	r.expectExit(0)
	r.expectMessage("err\n")
	r.expectResult(result{IsStarted: true, Tail: "err\n"})
}

// The output is more than a pipe holds, so some of it is still in transit when the command exits.
func TestCaptureForwardsAllOutputInOrder(t *testing.T) {
	t.Parallel()
	s := keepingOutput(6)
	s.joinsStderr = true
	r, _ := startScript(t, s, `for i in $(seq 200); do echo out; echo err >&2; done; yes | head -n 100000; echo end`)
	want := strings.Repeat("out\nerr\n", 200) + strings.Repeat("y\n", 100000) + "end\n"
	if got := r.readToEnd(); got != want {
		t.Errorf("the %d bytes of output are not the %d bytes that the command wrote", len(got), len(want))
	}
	r.expectExit(0)
	r.expectResult(result{IsStarted: true, Tail: "y\nend\n"})
}

func TestChildCanWriteAfterTheSupervisorHasExited(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, keepingOutput(5), `(pause; echo late; echo late >&2) & echo done`)
	r.expectExit(0)
	r.expectResult(result{IsStarted: true, LeavesHeirs: true, Tail: "done\n"})
	if got, want := r.finish(), "done\nlate\n"; got != want {
		t.Errorf("output = %q, want %q", got, want)
	}
	fixture.Eventually(t, "standard error is forwarded", func() bool { return r.stderr() == "late\n" })
}

func TestCommandGetsSIGPIPEWhenTheReaderExits(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, keepingOutput(1), `exec yes`)
	fixture.Must(t, r.outputFile.Close())
	r.expectExit(128 + int(unix.SIGPIPE))
}

func TestFullDiskDoesNotFailTheCommandsWrites(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	fixture.Must(t, err)
	defer full.Close()
	c := &Capture{Limit: 5}
	w := &captureWriter{capture: c, destination: full}
	for _, data := range []string{"longer than the limit", "!?"} {
		if n, err := w.Write([]byte(data)); n != len(data) || err != nil {
			t.Errorf("Write(%q) = %d, %v; want success", data, n, err)
		}
	}
	if tail, err := c.Result(); string(tail) != "mit!?" || !errors.Is(err, unix.ENOSPC) {
		t.Errorf(`Result = %q, %v; want "mit!?" and ENOSPC`, tail, err)
	}
}
