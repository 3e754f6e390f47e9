package exit

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestReport(t *testing.T) {
	pretendContainer(t, false)
	for _, c := range []struct {
		err  error
		code int
		text string
	}{
		{nil, OK, ""},
		{Status(7), 7, ""},
		{Usagef("ls", "no %s", "way"), Usage, "lockfs: ls: no way; see lockfs ls --help\n"},
		{Of("run", "/l/a", syscall.EDEADLK), Refused, "lockfs: run /l/a: waiting would deadlock; release a lock of this process or of the other one, then try again\n"},
		{Of("ls", "/l", &os.PathError{Op: "open", Path: "/l", Err: syscall.ENOTCONN}), Unavailable, "lockfs: ls /l: the daemon of this mount has exited; start lockfs mount on it again\n"},
		// An error that sets the What field does not get the errno's default advice.
		{&Error{Op: "run", Path: "/l", What: "no", Code: NoInput, Err: syscall.EACCES}, NoInput, "lockfs: run /l: no\n"},
		{&Error{Op: "run", Path: "/l", Do: "do", Err: syscall.EACCES}, Refused, "lockfs: run /l: no permission; do\n"},
		{errors.New("odd"), Software, "lockfs: odd\n"},
		{fmt.Errorf("more: %w", Of("ls", "/l", syscall.EXDEV)), Software, "lockfs: more: ls /l: invalid cross-device link\n"},
	} {
		var b bytes.Buffer
		if code := Report(&b, c.err); code != c.code || b.String() != c.text {
			t.Errorf("Report(%v) = %d and printed %q, want %d and %q", c.err, code, b.String(), c.code, c.text)
		}
	}
}

// TestMeanings checks that each errno is listed once, with a problem, advice and an exit code.
func TestMeanings(t *testing.T) {
	seen := map[syscall.Errno]bool{}
	for _, m := range meanings {
		if seen[m.errno] || m.what == "" || m.do == "" || m.code == 0 || strings.HasSuffix(m.what, ".") {
			t.Errorf("the meaning of %v is a duplicate, is incomplete or ends in a period: %+v", m.errno, m)
		}
		seen[m.errno] = true
	}
}
