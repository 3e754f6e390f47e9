package lockd

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
)

// A boot ID that could not be read proves neither a reboot nor that this is the same machine.
func TestUnknownBootIDClosesNoSession(t *testing.T) {
	const instance = 5
	cluster := statetest.New()
	for i, test := range []struct {
		addedHost string
		unused    []uint32
		closedBy  [2]string // known IDs with which the session may be closed
	}{
		{"host1", nil, [2]string{"old", "new"}},
		{"host2", []uint32{instance}, [2]string{"old", "old"}},
	} {
		host := &statepb.SetHost{Id: test.addedHost, Name: test.addedHost, Address: test.addedHost + ":7420"}
		entry := state.EncodeEntry([]*statepb.Command{{Op: &statepb.Command_SetHost{SetHost: host}}})
		if _, err := cluster.Apply(cluster.View().Index()+1, entry); err != nil {
			t.Fatal(err)
		}
		for _, boots := range [][2]string{test.closedBy, {"old", ""}, {"", "new"}, {"", ""}} {
			s := session{core: &core{cfg: Config{BootID: boots[1]}}, unusedInstances: test.unused}
			got := s.canCloseFormer(state.Session{Nonce: instance << 32, BootID: boots[0]}, cluster.View())
			if want := boots == test.closedBy; got != want {
				t.Errorf("with %d hosts and the boot IDs %q, the former session is closed = %v, want %v", i+1, boots, got, want)
			}
		}
	}
}
