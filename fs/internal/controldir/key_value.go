package controldir

import (
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// keyValueLines builds text with one `key=value` pair per line, the format of most control files.
type keyValueLines []byte

// add appends a line, unless the value is empty. The value is escaped as in notices, except that
// spaces are preserved.
func (l *keyValueLines) add(key, value string) {
	if value == "" {
		return
	}
	*l = append(append(*l, key...), '=')
	for word := range strings.SplitSeq(value, " ") {
		*l = append(notice.AppendEscaped(*l, word), ' ')
	}
	(*l)[len(*l)-1] = '\n'
}

// keyValueWords builds a single line in the format of notices: a keyword followed by
// space-separated `key=value` pairs.
type keyValueWords []byte

// add appends a `key=value` pair, unless the value is empty.
func (w *keyValueWords) add(key, value string) {
	if value != "" {
		*w = notice.AppendEscaped(append(append(append(*w, ' '), key...), '='), value)
	}
}

// formatTime formats a timestamp for control files, in UTC with microseconds.
func formatTime(t time.Time) string {
	return t.UTC().Format("2006-01-02T15:04:05.000000Z07:00")
}

// modeName returns the name of a lock mode, or "" for the mode that means no lock.
func modeName(m queue.Mode) string {
	if m == queue.None {
		return ""
	}
	return m.String()
}

// addProcessName adds a name from state.JoinProcessName as two fields. The key prefix+"comm" gets
// the name of the process itself. The key prefix+"job" gets the name of the job that the process
// runs under its lock, as with `lockfs run`.
func addProcessName(add func(key, value string), prefix, name string) {
	comm, job := state.SplitProcessName(name)
	add(prefix+"comm", comm)
	add(prefix+"job", job)
}

// formatProcesses returns a comma-separated list of processes, each as host:pid or host:pid/comm.
// If showsJobs is set, a process's job name, if any, replaces its command name. Commas in either
// name become underscores, because a process chooses its own names and could otherwise forge list
// entries.
func formatProcesses(list []notice.ProcessIdentity, showsJobs bool) string {
	names := make([]string, len(list))
	for i, p := range list {
		names[i] = p.String()
		name, job := state.SplitProcessName(p.Comm)
		if showsJobs && job != "" {
			name = job
		}
		if name != "" {
			names[i] += "/" + strings.ReplaceAll(name, ",", "_")
		}
	}
	return strings.Join(names, ",")
}
