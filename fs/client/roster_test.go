package client

import (
	_ "embed"
	"encoding/json"
	"maps"
	"testing"
	"time"
)

//go:embed testdata/rosters.json
var rosterScenarios []byte

// The Python and Node.js packages play the same scenarios.
func TestRosterKeepsMissingMembersAfterAnOutage(t *testing.T) {
	var scenarios map[string][]struct {
		Outage, Risk    bool
		At              time.Duration // in seconds
		Present, Listed map[string]uint64
	}
	if err := json.Unmarshal(rosterScenarios, &scenarios); err != nil {
		t.Fatal(err)
	}

	for name, steps := range scenarios {
		var r roster
		for _, step := range steps {
			if step.Outage {
				r.noteOutage()
			}
			if step.Risk {
				r.noteRisk()
			}
			present := newListing()
			for key, token := range step.Present {
				present.files[key] = listedFile{value: "address", token: token}
			}
			got := tokensOf(r.update(present, step.At*time.Second, 10*time.Second))
			if (got == nil) != (step.Listed == nil) || !maps.Equal(got, step.Listed) {
				t.Errorf("%s: tokens at %d s = %#v, want %#v", name, step.At, got, step.Listed)
			}
		}
	}
}

func tokensOf(l *listing) map[string]uint64 {
	if l == nil {
		return nil
	}
	tokens := map[string]uint64{}
	for key, file := range l.files {
		tokens[key] = file.token
	}
	return tokens
}
