package state

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func TestRelayLevelRaisesHostLimit(t *testing.T) {
	s := New()
	for _, c := range []struct {
		level uint32
		want  int
	}{{relayLevel - 1, 1024}, {relayLevel, 1030}} {
		cmds := []*statepb.Command{{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: c.level}}}}
		for i := s.cur.HostCount(); i < 1030; i++ {
			name := fmt.Sprint("host", i)
			cmds = append(cmds, newCommand(&statepb.SetHost{Id: name, Name: name}), newCommand(&statepb.OpenSession{Host: name}))
		}
		if _, err := s.Apply(s.cur.index+1, EncodeEntry(cmds)); err != nil {
			t.Fatal(err)
		}
		var snapshot bytes.Buffer
		_, err := s.View().WriteTo(&snapshot)
		if err == nil {
			s, err = ReadSnapshot(&snapshot)
		}
		if err != nil {
			t.Fatal(err)
		}
		if hosts, sessions := s.cur.HostCount(), s.cur.sessions.Len(); hosts != c.want || sessions != c.want {
			t.Errorf("level %d: %d hosts and %d sessions, want %d", c.level, hosts, sessions, c.want)
		}
	}
}

func TestRestoreRaisesSessionLimit(t *testing.T) {
	s := New()
	s.ResetForRestore()
	if got := s.View().Limits().Sessions; got != maxSessions {
		t.Errorf("session limit after a restore = %d, want %d", got, maxSessions)
	}
}

func TestSnapshotKeepsDismissedHosts(t *testing.T) {
	s := New()
	s.ResetForRestore() // raises the format level to the newest
	remove := func(id string, isTransient, isAbsent bool) {
		cmds := []*statepb.Command{
			newCommand(&statepb.SetHost{Id: id, Name: id, Transient: isTransient}), newCommand(&statepb.RemoveHost{Id: id, Absent: isAbsent}),
		}
		if _, err := s.Apply(s.cur.index+1, EncodeEntry(cmds)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range maxDismissed + 1 {
		remove(fmt.Sprint(i), true, false)
	}
	remove("absent", true, true)
	remove("permanent", false, false)
	var snapshot bytes.Buffer
	_, err := s.View().WriteTo(&snapshot)
	if err == nil {
		s, err = ReadSnapshot(&snapshot)
	}
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]bool{"0": false, "1": true, fmt.Sprint(maxDismissed): true, "absent": false, "permanent": false} {
		if s.View().IsDismissed(id) != want {
			t.Errorf("IsDismissed(%q) = %v, want %v", id, !want, want)
		}
	}
}
