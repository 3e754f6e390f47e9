package controldir

import (
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// keyValueLines is text with one `key=value` on each line, as most control files have it.
type keyValueLines []byte

// add appends a line, unless the value is empty. Spaces stay as they are; all else is escaped as in
// notices.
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

// keyValueWords is one line with a kind and then `key=value` words, as notices have it.
type keyValueWords []byte

// add appends a word, unless the value is empty.
func (w *keyValueWords) add(key, value string) {
	if value != "" {
		*w = notice.AppendEscaped(append(append(append(*w, ' '), key...), '='), value)
	}
}

// formatTime returns a time as control files show it.
func formatTime(t time.Time) string {
	return t.UTC().Format("2006-01-02T15:04:05.000000Z07:00")
}

// modeName returns the name of a mode, empty for no lock.
func modeName(m queue.Mode) string {
	if m == queue.None {
		return ""
	}
	return m.String()
}

// addProcessName adds the name of a process and that of its job, with a prefix before their keys.
func addProcessName(add func(key, value string), prefix, name string) {
	comm, job := state.SplitProcessName(name)
	add(prefix+"comm", comm)
	add(prefix+"job", job)
}

// formatProcesses lists processes as host:pid, or host:pid/comm, separated by commas. With showsJobs
// the job of a process replaces its comm. A process chooses both, so a comma is shown as an
// underscore.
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
