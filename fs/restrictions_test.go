package fs

import (
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
)

func TestReplaceUser(t *testing.T) {
	for _, c := range []struct {
		r        Restrictions
		uid, gid uint32 // of the caller
		want     fuse.Owner
	}{
		{Restrictions{}, 0, 0, fuse.Owner{Uid: 0, Gid: 0}},
		{Restrictions{SquashRoot: true, UID: 7, GID: 8}, 0, 0, fuse.Owner{Uid: 7, Gid: 8}},
		{Restrictions{SquashRoot: true, UID: 7, GID: 8}, 0, 5, fuse.Owner{Uid: 7, Gid: 8}},
		{Restrictions{SquashRoot: true, UID: 7, GID: 8}, 5, 0, fuse.Owner{Uid: 5, Gid: 8}},
		{Restrictions{SquashRoot: true, UID: 7, GID: 8}, 5, 6, fuse.Owner{Uid: 5, Gid: 6}},
		{Restrictions{SquashAll: true, UID: 7, GID: 8}, 5, 6, fuse.Owner{Uid: 7, Gid: 8}},
	} {
		h := fuse.InHeader{Caller: fuse.Caller{Owner: fuse.Owner{Uid: c.uid, Gid: c.gid}}}
		if c.r.replaceUser(&h); h.Owner != c.want {
			t.Errorf("with %+v, %d:%d is mapped to %v, want %v", c.r, c.uid, c.gid, h.Owner, c.want)
		}
	}
}
