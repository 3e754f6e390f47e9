package state

import (
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// parsePersistence parses a script command that acts on a persistent lock. id identifies the lock
// within its session. Scripts cannot name an orphan lock, so "adopt" and "revoke" pick the
// resource's oldest orphan.
func (r *script) parsePersistence(verb string, ino uint64, id uint32, mode queue.Mode, terms *statepb.Terms) any {
	orphan := new(PersistentLock)
	for p := range r.state.cur.PersistentLocks(ino) {
		if p.IsOrphan() && orphan.ID == 0 {
			orphan = p
		}
	}
	switch verb {
	case "persist":
		return &statepb.Persist{Ino: ino, Id: id, Mode: uint32(mode), Holder: &statepb.Holder{Pid: 100 + id}}
	case "unpersist":
		return &statepb.EndPersistence{Ino: ino, Id: id}
	case "close":
		return &statepb.LeaveLock{Ino: ino, Id: id}
	case "adopt":
		path := r.state.cur.Ancestors(nil, ino)
		return &statepb.Adopt{Path: path, OrphanId: orphan.ID, Mode: uint32(mode), Id: id, Holder: &statepb.Holder{Pid: 100 + id}, Key: terms.Key}
	case "unkey":
		for p := range r.state.cur.PersistentLocks(ino) {
			return &statepb.RevokeKey{Ino: ino, Session: p.Session, Id: p.ID, Reason: terms.Note}
		}
	}
	return &statepb.RevokeOrphanLock{Ino: ino, OrphanId: orphan.ID}
}

// parseUpdate parses the files of an update: NAME[@GENERATION][:VALUE].
func (r *script) parseUpdate(dir uint64, files []string) *statepb.Update {
	op := &statepb.Update{Dir: dir, Perm: 0o644}
	for _, text := range files {
		text, value, sets := strings.Cut(text, ":")
		name, generation, _ := strings.Cut(text, "@")
		f := &statepb.FileUpdate{Name: []byte(name)}
		if sets {
			f.Value = []byte(value)
		}
		if g, err := strconv.ParseUint(generation, 10, 64); err == nil {
			f.Generation = &g
		}
		if n := r.state.cur.Lookup(dir, name); n != nil {
			f.Ino = n.Ino
		}
		op.Files = append(op.Files, f)
	}
	return op
}
