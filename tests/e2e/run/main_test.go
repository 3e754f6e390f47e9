// Package run tests that `lockfs run` and the Go client stop a holder's work before the next holder
// starts, and that they leave healthy holders alone.
package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"holder": holderProgram})
}

// prelude defines the shell functions and variables that all scripts in this package share.
const prelude = `
await() { until "$@"; do sleep 0.02; done; }
reaper_of() { cat /proc/$1/task/*/children; }
code() { "$@"; echo "exit code $?"; }
# A writer appends a line to a file every 20 ms, and ignores SIGTERM.
export WRITER='trap "" TERM; exec 7<><(:); while echo old >>$0; do read -t 0.02 -u 7; done'
`

// A site is a test's working directory, in which lock holders write their files.
type site struct {
	t   *testing.T
	dir string
}

func newSite(t *testing.T) site { return site{t, t.TempDir()} }

// shell starts a shell on host d, in the test's working directory. The shell has the functions and
// variables that the prelude script defines.
func (s site) shell(d *harness.Daemon) *harness.Shell {
	sh := d.Shell(s.t)
	sh.MustRun("cd " + s.dir + prelude)
	return sh
}

// mustNotOverlap checks that two successive holders of a lock did not overlap in their writes to
// the named file. The first holder writes "old" lines and the second writes "new". The file must
// contain a "new" line, with no "old" line after it.
func (s site) mustNotOverlap(name string) {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	_, after, found := strings.Cut(string(text), "new\n")
	if late := strings.Count(after, "old"); err != nil || !found || late > 0 {
		s.t.Errorf("%s: the next holder has written: %v; writes of the old one after that: %d; %v", name, found, late, err)
	}
}

// nextHolder returns a command that locks $M/NAME and appends "new" to the file NAME in the working
// directory. The previous holder writes to that file too. The command keeps the lock for a while,
// so that a previous holder that is still running shows up after the "new" line.
func nextHolder(name string) string {
	return fmt.Sprintf(`$BIN run -q $M/%s -c 'echo new >>%[1]s; sleep 0.2'`, name)
}

func mustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

// holderProgram takes a lock with the Go client, and appends to FILE until the lock is lost. It
// then prints the cause. The first argument selects whether it learns of the loss from the lock's
// Lost channel or from the lock's context.
//
// Arguments: lost|context LOCK FILE
func holderProgram(args []string) int {
	l, err := client.Lock(context.Background(), args[1], client.EX)
	if err != nil {
		fmt.Println(err)
		return 1
	}

	file, err := os.OpenFile(args[2], os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		fmt.Println(err)
		return 1
	}

	stop, cause := l.Lost(), l.Err
	if args[0] == "context" {
		ctx, cancel := l.Context(context.Background())
		defer cancel()
		stop, cause = ctx.Done(), func() error { return context.Cause(ctx) }
	}
	for tick := time.Tick(20 * time.Millisecond); err == nil; {
		select {
		case <-stop:
			err = cause()
		case <-tick:
			_, err = file.WriteString("old\n")
		}
	}

	fmt.Println(err)
	if !errors.Is(err, client.ErrLost) {
		return 1
	}
	return 0
}
