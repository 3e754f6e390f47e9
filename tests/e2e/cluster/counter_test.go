package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// countProgram repeatedly increments the number in the file DIR/NAME, each time under an EX lock.
// It prints "> N" before it commits N, and "< N TOKEN" afterwards.
//
// Arguments: DIR NAME
func countProgram(args []string) int {
	path := filepath.Join(args[0], args[1])
	return clientproc.Run(func() error {
		fd, err := clientproc.Open(path, unix.O_RDWR|unix.O_CREAT)
		if err != nil {
			return err
		}
		token, n, err := increment(fd)
		if closeErr := unix.Close(fd); err == nil {
			err = closeErr // close commits the value
		}
		if err != nil {
			return err
		}
		clientproc.Print("< %d %d", n, token)
		return nil
	})
}

// increment writes the next number to a locked file. It returns the lock's token and the number.
func increment(fd int) (token uint64, n int, err error) {
	t, err := ioc.TokenOf(fd)
	if err != nil {
		return 0, 0, err
	}

	text := make([]byte, 100)
	length, err := unix.Pread(fd, text, 0)
	if err != nil {
		return 0, 0, err
	}
	n, _ = strconv.Atoi(strings.TrimSpace(string(text[:length]))) // a new file is empty: 0
	n++
	clientproc.Print("> %d", n)
	_, err = unix.Pwrite(fd, fmt.Appendf(nil, "%d\n", n), 0)
	return t.Token, n, err
}

// counterHistory collects the output of countProgram clients, so that a test can check that no
// increment was lost or duplicated. Its maps are keyed by counter name.
type counterHistory struct {
	acknowledged map[string]map[int]uint64 // the fencing token of each committed number
	// unacknowledged counts the increments that were started but never acknowledged.
	unacknowledged map[string]int
}

// record adds a client's output to the history. It returns the last line, which says why the client
// exited.
func (h *counterHistory) record(t *testing.T, counter string, lines []string) string {
	t.Helper()
	if h.acknowledged == nil {
		h.acknowledged, h.unacknowledged = map[string]map[int]uint64{}, map[string]int{}
	}
	if h.acknowledged[counter] == nil {
		h.acknowledged[counter] = map[int]uint64{}
	}

	for _, line := range lines {
		f := strings.Fields(line)
		switch f[0] {
		case ">":
			h.unacknowledged[counter]++
		case "<":
			h.unacknowledged[counter]--
			n := int(parseNumber(f[1]))
			if h.acknowledged[counter][n] != 0 {
				t.Errorf("%s: two clients counted %d", counter, n)
			}
			h.acknowledged[counter][n] = parseNumber(f[2])
		}
	}
	return clientproc.LastLine(lines)
}

// check compares the history with the counters as read on host d. No acknowledged increment may be
// lost, and the fencing tokens must increase with the count.
func (h *counterHistory) check(t *testing.T, d *harness.Daemon) {
	t.Helper()
	for counter, tokens := range h.acknowledged {
		out := d.RunScript(t, `flock $M/`+counter+` cat $M/`+counter, limit).Out
		value, err := strconv.Atoi(strings.TrimSpace(out))
		if err != nil {
			t.Errorf("%s: the value is %q", counter, out)
			continue
		}
		if missing := value - len(tokens); missing < 0 || missing > h.unacknowledged[counter] {
			t.Errorf("%s: the value is %d; %d steps were acknowledged, and %d more begun", counter, value, len(tokens), h.unacknowledged[counter])
		}

		steps := make([]int, 0, len(tokens))
		for n := range tokens {
			steps = append(steps, n)
		}
		slices.Sort(steps)
		for i, n := range steps {
			if n > value {
				t.Errorf("%s: step %d was acknowledged, the value is %d", counter, n, value)
			}
			if i > 0 && tokens[n] <= tokens[steps[i-1]] {
				t.Errorf("%s: step %d had token %d, step %d has %d", counter, steps[i-1], tokens[steps[i-1]], n, tokens[n])
			}
		}
		t.Logf("%s: the value is %d; %d steps were acknowledged", counter, value, len(tokens))
	}
}
