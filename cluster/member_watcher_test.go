package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

func TestOnlyRunningHostsOfOlderVersionsRenewLate(t *testing.T) {
	for member, want := range map[gossip.Member]bool{
		{Version: "0.9.0"}:                        true,
		{Version: "0.11.0"}:                       true,
		{Version: "0.11.0-dev"}:                   true,
		{Version: "0.11.0", State: gossip.Failed}: false,
		{Version: "0.11.0", State: gossip.Left}:   false,
		{Version: "0.12.0"}:                       false,
		{Version: "0.100.0"}:                      false,
		{Version: "1.0.0"}:                        false,
	} {
		if got := isLateRenewer(member); got != want {
			t.Errorf("isLateRenewer(version %s, state %d) = %v, want %v", member.Version, member.State, got, want)
		}
	}
}
