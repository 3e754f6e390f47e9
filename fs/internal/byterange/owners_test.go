package byterange

import (
	"errors"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// ownerModel is what an owner has done since it was last removed.
type ownerModel struct {
	first     Grant // its first grant since it last held nothing
	isRevoked bool
}

type ownersModel struct {
	owners  map[Owner]ownerModel
	session uint64 // the only session that is alive
}

func (m *ownersModel) checkSession(session uint64) error {
	if session != m.session {
		return errors.New("the session has ended")
	}
	return nil
}

func (m *ownersModel) hasLost(o ownerModel) bool {
	return o.isRevoked || (o.first.Session != 0 && o.first.Session != m.session)
}

// TestProcessIsToldOfALossExactlyIfItHadLocks checks that a loss is reported from the end of the
// session, or the revocation, until the owner closes the file, and only to the process concerned.
func TestProcessIsToldOfALossExactlyIfItHadLocks(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		var owners Owners
		m := ownersModel{owners: map[Owner]ownerModel{}, session: 1}
		drawOwner := func() Owner {
			return Owner{Ino: rapid.Uint64Range(1, 2).Draw(t, "ino"), ID: rapid.Uint64Range(1, 3).Draw(t, "id")}
		}

		t.Repeat(map[string]func(*rapid.T){
			"request": func(*rapid.T) {
				k := drawOwner()
				owners.Add(k)
				if _, isKnown := m.owners[k]; !isKnown {
					m.owners[k] = ownerModel{}
				}
			},
			"grant": func(t *rapid.T) {
				k := drawOwner()
				g := Grant{
					Session: m.session,
					PID:     rapid.Uint32Range(0, 2).Draw(t, "pid"),
					Handle:  rapid.Uint64Range(1, 9).Draw(t, "handle"),
				}
				if got, want := owners.NoteGrant(k, g), !m.hasLost(m.owners[k]); got != want {
					t.Fatalf("NoteGrant = %v, want %v", got, want)
				}
				if m.owners[k] == (ownerModel{}) {
					m.owners[k] = ownerModel{first: g}
				}
			},
			"unlock": func(t *rapid.T) {
				k := drawOwner()
				isLastRange := rapid.Bool().Draw(t, "last")
				owners.NoteUnlock(k, func(session uint64) bool { return isLastRange && session == m.session })
				if o, isKnown := m.owners[k]; isKnown && isLastRange && !m.hasLost(o) {
					m.owners[k] = ownerModel{}
				}
			},
			"revoke": func(t *rapid.T) {
				k := drawOwner()
				o, isKnown := m.owners[k]
				if got := owners.MarkLost(k); got != o.first.Handle {
					t.Fatalf("MarkLost = handle %d, want %d", got, o.first.Handle)
				}
				if isKnown {
					m.owners[k] = ownerModel{first: o.first, isRevoked: true}
				}
			},
			"close": func(t *rapid.T) {
				k := drawOwner()
				_, isKnown := m.owners[k]
				if got := owners.Remove(k); got != isKnown {
					t.Fatalf("Remove = %v, want %v", got, isKnown)
				}
				delete(m.owners, k)
			},
			"lose the session": func(*rapid.T) { m.session++ },
			"":                 func(t *rapid.T) { m.compare(t, &owners) },
		})

		for k := range owners.Grants() {
			owners.Remove(k)
		}
		if owners.HasAny() || len(owners.processes) != 0 {
			t.Fatalf("after every close, HasAny = %v and the index is %v", owners.HasAny(), owners.processes)
		}
	})
}

func (m *ownersModel) compare(t *rapid.T, owners *Owners) {
	if got, want := owners.HasAny(), len(m.owners) > 0; got != want {
		t.Fatalf("HasAny = %v, want %v", got, want)
	}

	losers := map[Process]bool{}
	for k, o := range m.owners {
		if m.hasLost(o) {
			losers[Process{Ino: k.Ino, PID: o.first.PID}] = true
		} else if got := owners.Session(k); got != o.first.Session {
			t.Fatalf("Session(%v) = %d, want %d", k, got, o.first.Session)
		}
	}
	if got, want := owners.HasLost(m.checkSession), len(losers) > 0; got != want {
		t.Fatalf("HasLost = %v, want %v", got, want)
	}

	for _, ino := range []uint64{1, 2} {
		for pid := range uint32(3) {
			p := Process{Ino: ino, PID: pid}
			want := losers[p] && pid != 0 // unknown processes may be different ones
			if got := owners.HasLost(m.checkSession, p); got != want {
				t.Fatalf("HasLost(%v) = %v, want %v", p, got, want)
			}
		}
	}
}

// A request can finish just as the session is lost. Remove decides which of the two came first.
func TestRequestIsRemovedOnlyOnce(t *testing.T) {
	var requests Requests
	want := map[uint64]Process{7: {Ino: 1, PID: 2}, 8: {Ino: 1, PID: 2}}
	for unique, p := range want {
		requests.Add(unique, p)
	}

	all := requests.All()
	if first, second := requests.Remove(7), requests.Remove(7); !first || second {
		t.Errorf("Remove = %v and then %v, want true and then false", first, second)
	}
	if !maps.Equal(all, want) {
		t.Errorf("the earlier result of All = %v, want %v", all, want)
	}
	if !requests.Remove(8) {
		t.Error("the process's other request has been removed too")
	}
}
