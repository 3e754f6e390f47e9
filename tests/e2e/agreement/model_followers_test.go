package agreement

// This file says what watch, observe, watch_all and observe_all yield.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A follower is a watcher or an observer. It skips no value, because each step waits for it.
type follower struct {
	step    step
	file    *file
	process int
	yields  []string
	entries []string // of watchAll or observeAll: the latest for each key, or "" if it is not listed
}

func followerName(s step) string { return fmt.Sprint(s.Op, " ", s.Name, " ", s.Actor) }

func (m *model) updateFollowers() {
	for _, f := range m.followers {
		var state string
		switch f.step.Op {
		case "watch":
			state = describeValue(f.file.contents.value)
		case "observe":
			state = m.describeLeader(f.file)
		case "watchAll":
			state = m.listKeys(f, describeSetting)
		case "observeAll":
			state = m.listKeys(f, m.describeMember)
		}
		f.yields = slices.Compact(append(f.yields, state))
	}
}

// listKeys updates a follower's entries, and returns its state.
func (m *model) listKeys(f *follower, describe func(*file) string) string {
	var entries []string
	listed := map[string]string{}
	for _, key := range m.scenario.keys {
		entry := describe(m.files[key])
		entries = append(entries, entry)
		if entry != "" {
			listed[key] = entry
		}
	}
	m.checkChanges(f.entries, entries)
	f.entries = entries
	return describeMap(listed, func(entry string) string { return entry })
}

func describeValue(value string) string { return "value=" + value }

// describeSetting returns "" for an empty value. It does not matter whether the value is valid.
func describeSetting(f *file) string {
	if f.contents.value == "" {
		return ""
	}
	return describeValue(f.contents.value)
}

// describeMember returns "" unless the present PW or EX holder has set a value that is not empty.
func (m *model) describeMember(f *file) string {
	for _, l := range m.holdersOf(f) {
		if l.hasWritten && f.contents.value != "" {
			return fmt.Sprintf("%s %s value=%s", m.processNameOf(l), l.tokenName(), f.contents.value)
		}
	}
	return ""
}

func (m *model) describeLeader(f *file) string {
	for _, l := range m.holdersOf(f) {
		if l.mode != queue.EX {
			continue
		}
		value := ""
		if l.hasWritten {
			value = f.contents.value
		}
		return fmt.Sprintf("%s %s value=%s", m.processNameOf(l), l.tokenName(), value)
	}
	return "nobody"
}

// summarizeYields leaves out the past states that an observer may or may not catch within a step:
// no leader, and a leader without a value. It keeps a repetition, which is always wrong.
func summarizeYields(yields []string) string {
	var kept []string
	for i, state := range yields {
		isFleeting := state == "nobody" || strings.HasSuffix(state, " value=")
		if !isFleeting || i == len(yields)-1 || state == yields[i+1] {
			kept = append(kept, state)
		}
	}
	return strings.Join(kept, separator)
}
