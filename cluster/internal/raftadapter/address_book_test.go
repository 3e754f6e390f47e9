package raftadapter

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The address book learns a host's address from both gossip and the replicated host list. It must
// keep both addresses, whichever is updated first.
func TestAddressesOfAllSources(t *testing.T) {
	listed := func(address string) *state.View {
		s := state.New()
		if address != "" {
			_, err := s.Apply(1, state.EncodeEntry([]*statepb.Command{{Op: &statepb.Command_SetHost{
				SetHost: &statepb.SetHost{Id: "b", Name: "b", Address: address},
			}}}))
			must(t, err)
		}
		return s.View()
	}
	heard := func(address string) []gossip.HostDescription {
		if address == "" {
			return nil
		}
		m := gossip.HostDescription{State: gossip.Alive}
		m.ID, m.Address = "b", address
		return []gossip.HostDescription{m}
	}
	a := &AddressBook{Self: "a"}
	for i, step := range []struct{ heard, listed, want string }{
		{"", "", ""},
		{"", "h:1", "h:1"},
		{"h:1", "h:1", "h:1"},
		{"h:1", "h:2", "h:1 h:2"}, // it moved, and gossip does not know yet
		{"h:2", "h:2", "h:2"},
		{"", "h:2", "h:2"},
		{"h:3", "h:2", "h:3 h:2"}, // it moved, and there is no leader to list it
		{"h:3", "h:1", "h:3 h:1"}, // the log is being replayed
		{"", "h:2", "h:3 h:2"},
		{"h:3", "", "h:3"}, // removed, or not listed yet
		{"", "h:3", "h:3"},
		{"", "h:4", "h:4"},
		{"", "", ""},
	} {
		a.Update(heard(step.heard), listed(step.listed))
		if got := strings.Join(a.Addresses("b"), " "); got != step.want {
			t.Errorf("step %d (%+v): addresses = %q, want %q", i, step, got, step.want)
		}
	}
}

func FuzzCheckAddress(f *testing.F) {
	for _, s := range []string{"10.0.0.1:7420", "[::1]:1", "host:65535", ":1", "a@b:1", "[fe80::1%eth0]:7420"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if CheckAddress(s) == nil && (len(s) > maxAddress || strings.ContainsAny(s, "@\n\x00 ")) {
			t.Errorf("CheckAddress accepted the malformed address %q", s)
		}
	})
}
