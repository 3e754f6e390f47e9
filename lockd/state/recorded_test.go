package state

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/released"
)

// testdata/recorded has a file for each released format level. It contains logs, and what the first
// release with that level made of each entry. An entry with index 1 starts a new log.
//
// These files must never change, because clusters have stored logs like them. To add a level, list
// its release in package tests/support/released, and run:
//
//	go test ./lockd/state -run TestReleasedVersionComesToSameDigests -record
func recordedLogsPath(level uint32) string { return fmt.Sprint("testdata/recorded/level-", level) }

// A recordedEntry is one line of a file in testdata/recorded.
type recordedEntry struct {
	index     uint64
	budget    int // State.stepsPerEntry
	isRefused bool
	steps     [3]int // see State.spentSteps
	digest    []byte // the start of the resulting state's digest
	data      []byte
}

const recordedEntryFormat = "%d %d %t %d,%d,%d %x %s\n"

// recordedDigestBytes is enough to notice any accidental difference.
const recordedDigestBytes = 6

func (e recordedEntry) String() string {
	return fmt.Sprintf(recordedEntryFormat, e.index, e.budget, e.isRefused, e.steps[0], e.steps[1], e.steps[2], e.digest,
		":"+base64.StdEncoding.EncodeToString(e.data)) // the colon keeps an empty entry from vanishing
}

func parseRecordedEntry(line string) (recordedEntry, error) {
	var e recordedEntry
	var data string
	_, err := fmt.Sscanf(line, recordedEntryFormat, &e.index, &e.budget, &e.isRefused, &e.steps[0], &e.steps[1], &e.steps[2], &e.digest, &data)
	if err != nil {
		return e, err
	}
	e.data, err = base64.StdEncoding.DecodeString(strings.TrimPrefix(data, ":"))
	return e, err
}

// A logRecorder collects the text of a file in testdata/recorded.
type logRecorder struct {
	text     bytes.Buffer
	logBytes int // the size of the current log so far, including omitted entries
}

// maxRecordedLog keeps the files small. The end of a longer log is omitted.
const maxRecordedLog = 12 << 10

func (r *logRecorder) add(e recordedEntry) {
	if e.index == 1 {
		r.logBytes = 0
	}
	line := e.String()
	r.logBytes += len(line)
	if r.logBytes <= maxRecordedLog {
		r.text.WriteString(line)
	}
}

// TestRecordedLogsComeToSameDigests checks that the logs of every released format level still lead
// to the states that they led to in their release. A digest is the hash of a snapshot, so this also
// shows that the release's snapshots can be read.
func TestRecordedLogsComeToSameDigests(t *testing.T) {
	for level := uint32(FirstLevel); level <= released.Last.Level; level++ {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			text, err := os.ReadFile(recordedLogsPath(level))
			if err != nil {
				t.Fatal(err)
			}

			var s *State
			var highestLevel uint32
			for i, line := range slices.Collect(strings.Lines(string(text))) {
				e, err := parseRecordedEntry(line)
				if err == nil {
					s, err = replayRecordedEntry(s, e)
				}
				if err != nil {
					t.Fatalf("%s:%d: %v", recordedLogsPath(level), i+1, err)
				}
				highestLevel = max(highestLevel, s.View().Level())
			}
			if highestLevel != level {
				t.Errorf("the logs reach format level %d, want %d", highestLevel, level)
			}
		})
	}
}

// replayRecordedEntry applies e to s, and returns the state for the next entry. That state has
// sometimes been through a snapshot.
func replayRecordedEntry(s *State, e recordedEntry) (*State, error) {
	const entriesPerSnapshot = 7
	if e.index == 1 {
		s = New()
	}
	s.stepsPerEntry = e.budget
	_, err := s.Apply(e.index, e.data)
	digest := s.View().Digest()
	switch {
	case stackOf(err) != nil:
		return nil, fmt.Errorf("%w\n%s", err, stackOf(err))
	case (err != nil) != e.isRefused:
		return nil, fmt.Errorf("the entry is refused: %t, want %t", err != nil, e.isRefused)
	case err == nil && s.cur.BoundsEntryWork() && s.spentSteps() != e.steps:
		return nil, fmt.Errorf("the entry spends the steps %v, want %v", s.spentSteps(), e.steps)
	case !bytes.HasPrefix(digest[:], e.digest):
		return nil, fmt.Errorf("the digest is %x, want %x", digest[:len(e.digest)], e.digest)
	case e.index%entriesPerSnapshot != 0:
		return s, nil
	}

	var snapshot bytes.Buffer
	if _, err := s.View().WriteTo(&snapshot); err != nil {
		return nil, err
	}
	return ReadSnapshot(&snapshot)
}
