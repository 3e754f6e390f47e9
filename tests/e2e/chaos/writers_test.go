package chaos

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// This file contains the workloads whose holders write outside the mount and never check their
// lock. Mutual exclusion therefore depends on killing the holder of a lost lock in time. Each write
// appends a line to the workload's journal file, with the host name and a unique name for the
// holder.

// writerScript is a shell script that takes the arguments LINE, JOURNAL and FLAG. It appends LINE
// to the file JOURNAL at least shortWrites times, and continues for as long as a flag file exists.
// The flag file is FLAG, or FLAG-<base name of JOURNAL>. The script ignores SIGTERM.
const (
	writerScript = `trap "" TERM; while echo "$0" >>"$1"; [ $((n += 1)) -lt 3 ] || [ -e "$2" ] || [ -e "$2-${1##*/}" ]; do sleep 0.04; done`
	shortWrites  = 3
)

// writeUnderRun runs writerScript under `lockfs run`.
//
// If the daemon dies, `lockfs run` must exit rather than wait for a new one, because checkWorkers
// restarts the daemon only after this worker has exited. writeUnderRun therefore lets it inherit a
// descriptor on the mount. `lockfs run` gives up if it has a descriptor on a dead mount.
func writeUnderRun(p *process) error {
	if _, err := unix.FcntlInt(uintptr(p.dirFD), unix.F_SETFD, 0); err != nil {
		return err
	}
	return p.write(harness.Binary(), "run", "-qo", p.lockPath())
}

func writeUnderFlock(p *process) error { return p.write("flock", "-o", p.posixPath()) }

// write runs writerScript in a new session (see setsid(1)). The locker argument is the command line
// of a wrapper that takes the lock and then runs the script.
//
// The script must not inherit the lock's descriptor. Otherwise each sleep(1) that it starts would
// close a copy on exit, and that close blocks while the daemon is paused.
func (p *process) write(locker ...string) error {
	line := fmt.Sprintf("%s %s-%d", p.host, p.name, p.steps)
	args := append(locker[1:], "setsid", "--wait", "sh", "-c", writerScript, line, p.journal, flagPath(filepath.Dir(p.journal), p.host))
	var messages bytes.Buffer
	cmd := exec.Command(locker[0], args...)
	cmd.Stderr = &messages
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, &messages)
	}
	clientproc.Print(doneLine)
	return nil
}

// flagPath returns the path of a host's flag file. While that file exists, writerScript keeps
// running on the host.
func flagPath(journals, host string) string { return filepath.Join(journals, "stay-"+host) }

// makeJournals creates a directory with an empty journal for each workload that has one.
func (r *round) makeJournals() string {
	dir, err := os.MkdirTemp("", "journals") // other users cannot enter t.TempDir
	fixture.Must(r.t, err)
	r.t.Cleanup(func() { fixture.Must(r.t, os.RemoveAll(dir)) })
	fixture.Must(r.t, os.Chmod(dir, 0o755))
	for _, w := range works {
		if path := filepath.Join(dir, w.name); w.hasJournal {
			fixture.Must(r.t, os.WriteFile(path, nil, 0o666))
			fixture.Must(r.t, os.Chmod(path, 0o666))
		}
	}
	return dir
}

// readJournals returns the lines of each journal, keyed by workload name.
func (r *round) readJournals() map[string][]string {
	journals := map[string][]string{}
	for _, w := range works {
		if w.hasJournal {
			text, err := os.ReadFile(filepath.Join(r.journals, w.name))
			fixture.Must(r.t, err)
			journals[w.name] = slices.Collect(strings.Lines(string(text)))
		}
	}
	return journals
}

// whileWritersStay calls `cause` while a host's writer processes hold their locks. That function
// must make the host's session expire. The writers are told to keep writing until writers on other
// hosts have taken over.
func (r *round) whileWritersStay(host int, cause func()) {
	name := harness.HostName(host)
	flag := flagPath(r.journals, name)
	isOfHost := func(line string) bool { return strings.HasPrefix(line, name+" ") }
	fixture.Must(r.t, os.WriteFile(flag, nil, 0o644))
	r.awaitJournals("a writer of the host stays", func(lines []string) bool {
		last := lines[max(len(lines)-shortWrites-1, 0):]
		return len(last) > shortWrites && isOfHost(last[0]) && len(slices.Compact(last)) == 1
	})
	cause()
	r.awaitJournals("other hosts write", func(lines []string) bool {
		last := lines[max(len(lines)-4*shortWrites, 0):]
		return len(slices.DeleteFunc(last, isOfHost)) >= shortWrites
	})
	fixture.Must(r.t, os.Remove(flag))
}

func (r *round) awaitJournals(condition string, holds func(lines []string) bool) {
	r.t.Helper()
	harness.WaitUntil(r.t, limit, condition, func() (string, bool) {
		for name, lines := range r.readJournals() {
			if !holds(lines) {
				return "not so in the work " + name, false
			}
		}
		return "", true
	})
}

// checkJournals checks that no holder wrote after the next holder's first write.
func (r *round) checkJournals() {
	for name, lines := range r.readJournals() {
		holders, hasWritten := slices.Compact(lines), map[string]bool{}
		for i, holder := range holders {
			if hasWritten[holder] {
				r.t.Errorf("%s: the holder %q wrote after %q had begun", name, holder, holders[i-1])
				break
			}
			hasWritten[holder] = true
		}
	}
}
