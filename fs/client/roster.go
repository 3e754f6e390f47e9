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
//
// Members also step down at the mere risk of an outage. That can recur for as long as a disk is slow,
// so it does not give more time to a member that is already missing.
type roster struct {
	listed    *listing // nil until the first is known
	updatedAt time.Duration
	hadOutage bool // since the last update, as is hadRisk
	hadRisk   bool

	awaited      map[string]listedFile
	awaitUntil   time.Duration
	missingSince map[string]time.Duration // for those of awaited that are missing
}

// noteOutage records that the directory could not be read.
func (r *roster) noteOutage() { r.hadOutage = true }

// noteRisk records that members may have stepped down, although no read has failed.
func (r *roster) noteRisk() { r.hadRisk = true }

// update takes the members that are present, and returns those to list. It returns nil if it has
// never known a member and has none now, but some may be about to return.
func (r *roster) update(present *listing, now, sessionTTL time.Duration) *listing {
	r.startWaitIfDue(present, now, sessionTTL)
	if now >= r.awaitUntil {
		r.awaited = nil
		r.missingSince = nil
		r.listed = present
		return present
	}

	files := maps.Clone(present.files)
	missingSince := map[string]time.Duration{}
	for name, former := range r.awaited {
		since, wasMissing := r.missingSince[name]
		if !wasMissing {
			since = now
		}
		switch current, isPresent := present.files[name]; {
		case !isPresent && now-since < sessionTTL:
			files[name] = former
			missingSince[name] = since
		case isPresent && current.token == former.token:
			r.awaited[name] = current // it may have a new value
		default:
			delete(r.awaited, name)
		}
	}
	r.missingSince = missingSince
	if r.listed != nil || len(files) > 0 {
		r.listed = &listing{files: files}
	}
	return r.listed
}

func (r *roster) startWaitIfDue(present *listing, now, sessionTTL time.Duration) {
	// While the daemon or this process is paused, an outage can pass without a failed read.
	wasPaused := r.updatedAt == 0 || now-r.updatedAt >= sessionTTL/2
	isAfterOutage := r.hadOutage || (r.hadRisk && wasPaused)
	if isAfterOutage {
		r.missingSince = nil
	}
	if isAfterOutage || (r.hadRisk && r.listed != nil) {
		r.awaitUntil = now + sessionTTL
		r.awaited = maps.Clone(present.files)
		if r.listed != nil {
			maps.Copy(r.awaited, r.listed.files)
		}
	}
	r.updatedAt = now
	r.hadOutage = false
	r.hadRisk = false
}
