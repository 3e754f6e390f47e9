package gossip

import (
	"log/slog"
	"testing"
)

func TestProbeDoesNotBecomeAMember(t *testing.T) {
	t.Parallel()
	key := make([]byte, 32)
	host := start(t, "127.0.0.1", HostDescription{ID: "a"}, key)
	prober, err := Listen(Config{Bind: "127.0.0.1:0", Keys: [][]byte{key}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	// Ping repeatedly, so that the host has time to process whatever the first ping carried.
	if err := prober.Probe([]string{host.Addr(), host.Addr(), host.Addr(), host.Addr()}); err != nil {
		t.Fatal(err)
	}
	if members := host.serf.Memberlist().Members(); len(members) != 1 {
		t.Errorf("members after the probe = %v, want only the host itself", members)
	}
}
