package client

import (
	"maps"
	"time"
)

// A roster decides which members a follower lists. An outage ends every lock, and the members need a
// moment to register again. So for one session TTL after it, the roster keeps those that are missing.
//
// A member that still has its old token after the outage is not safe yet, because its host's former
// session may be about to end. Only a new token shows that it is back.
type roster struct {
	listed     *listing // nil until the first is known
	hadOutage  bool     // since the last update
	awaited    map[string]listedFile
	awaitUntil time.Duration
}

func (r *roster) noteOutage() { r.hadOutage = true }

// update takes the members that are present, and returns those to list. It returns nil if it has
// never known a member and has none now, but some may be about to return.
func (r *roster) update(present *listing, now, sessionTTL time.Duration) *listing {
	if r.hadOutage {
		r.hadOutage = false
		r.awaitUntil = now + sessionTTL
		r.awaited = maps.Clone(present.files)
		if r.listed != nil {
			maps.Copy(r.awaited, r.listed.files)
		}
	}
	if now >= r.awaitUntil {
		r.awaited = nil
		r.listed = present
		return present
	}

	files := maps.Clone(present.files)
	for name, former := range r.awaited {
		switch current, isPresent := present.files[name]; {
		case !isPresent:
			files[name] = former
		case current.token == former.token:
			r.awaited[name] = current // it may have a new value
		default:
			delete(r.awaited, name)
		}
	}
	if r.listed != nil || len(files) > 0 {
		r.listed = &listing{files: files}
	}
	return r.listed
}
