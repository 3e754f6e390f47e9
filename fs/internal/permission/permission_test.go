package permission

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

func TestPermissionsOf(t *testing.T) {
	const owner, group, stranger = 1000, 2000, 1
	for _, test := range []struct {
		name   string
		perm   uint32
		who    User
		groups []uint32
		proven Set
		want   Set
		looked bool
	}{
		{"root may all", 0, User{UID: 0}, nil, 0, All, false},
		{"owner by the owner's bits", 0o400, User{UID: owner, GID: group}, nil, 0, Read, false},
		{"owner is not helped by the group", 0o060, User{UID: owner, GID: group}, nil, 0, 0, false},
		{"group", 0o060, User{UID: stranger, GID: group}, nil, 0, All, false},
		{"group shut out", 0o606, User{UID: stranger, GID: group}, nil, 0, 0, false},
		{"other, group does not matter", 0o644, User{UID: stranger, GID: stranger}, nil, 0, Read, false},
		{"other, group would matter", 0o664, User{UID: stranger, GID: stranger}, []uint32{5}, 0, Read, true},
		{"supplementary group", 0o664, User{UID: stranger, GID: stranger}, []uint32{5, group}, 0, All, true},
		{"supplementary group shut out", 0o604, User{UID: stranger, GID: stranger}, []uint32{group}, 0, 0, true},
		{"proven decides", 0o664, User{UID: stranger, GID: stranger}, nil, All, All, false},
		{"proven makes the rest agree", 0o620, User{UID: stranger, GID: stranger}, nil, Write, Write, false},
		{"write only", 0o200, User{UID: owner}, nil, Write, Write, false},
	} {
		looked := false
		test.who.Groups = func() []uint32 { looked = true; return test.groups }
		got := permissionsOf(ownership{perm: test.perm, uid: owner, gid: group}, test.who, test.proven)
		if got != test.want || looked != test.looked {
			t.Errorf("%s: permissions = %b, groups looked up = %v, want %b, %v", test.name, got, looked, test.want, test.looked)
		}
	}
}

func TestAliasPerm(t *testing.T) {
	for _, test := range []struct {
		perm uint32
		mode queue.Mode
		want uint32
	}{
		{0o644, queue.EX, 0o600},
		{0o644, queue.PR, 0o666},
		{0o640, queue.NL, 0o660},
		{0o200, queue.PW, 0o600},
		{0o200, queue.CR, 0o000},
		{0o622, queue.CW, 0o666},
		{0o777, queue.EX, 0o666},
	} {
		if got := AliasPerm(test.perm, modeNeeds[test.mode]); got != test.want {
			t.Errorf("AliasPerm(%o, %v) = %o, want %o", test.perm, test.mode, got, test.want)
		}
	}
}

func TestMaySearch(t *testing.T) {
	dir := &state.Node{Perm: 0o710, UID: 10, GID: 20}
	none := func() []uint32 { return nil }
	for _, c := range []struct {
		who  User
		want bool
	}{
		{User{UID: 0}, true},
		{User{UID: 10, Groups: none}, true},
		{User{UID: 11, GID: 20, Groups: none}, true},
		{User{UID: 11, GID: 21, Groups: func() []uint32 { return []uint32{5, 20} }}, true},
		{User{UID: 11, GID: 21, Groups: none}, false},
	} {
		if got := c.who.MaySearch(dir); got != c.want {
			t.Errorf("MaySearch for uid %d, gid %d = %v, want %v", c.who.UID, c.who.GID, got, c.want)
		}
	}
}
