// How users share the history of a host, whose size is bounded.

package recording

import (
	"maps"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/quota"
)

const (
	// maxRecordedPath limits the bytes that a path takes in a line, with its escapes.
	maxRecordedPath = 1024

	// maxUses limits the uses of one user in a recordInterval. If one program locks a hundred
	// thousand files, these must not push all other lines out of the history. maxSharedUses limits
	// those of all users but root.
	maxUses       = 1000
	maxSharedUses = 4 * maxUses

	// A user may write shareBytes at once, and gets them back in the course of shareTime.
	shareBytes = 4 << 20
	shareTime  = time.Hour
)

// shortenPath returns a path for the history. A longer one than maxRecordedPath keeps the
// directories that fit, and ends in "/…".
func shortenPath(path string) string {
	if len(path) <= maxRecordedPath/len(`\000`) {
		return path
	}
	var escaped []byte
	end := 0
	for name := range strings.SplitAfterSeq(path, "/") {
		if escaped = notice.AppendEscaped(escaped, name); len(escaped) > maxRecordedPath {
			return path[:end] + "…"
		}
		end += len(name)
	}
	return path
}

// userShares counts what each user has written to the history. The zero value has counted
// nothing.
type userShares struct {
	uses       map[uint32]int   // in this interval
	sharedUses int              // the sum of uses, without root
	fullAt     map[uint32]int64 // when a user has all its shareBytes again, by Recorder.Now
}

// admitUse counts a use, or returns false if the user has too many.
func (s *userShares) admitUse(uid uint32) bool {
	if s.uses[uid] >= maxUses || uid != quota.Root && s.sharedUses >= maxSharedUses {
		return false
	}
	if s.uses == nil {
		s.uses = make(map[uint32]int)
	}
	s.uses[uid]++
	if uid != quota.Root {
		s.sharedUses++
	}
	return true
}

// admitBytes counts a line, or returns false if the user has used up its share. Root has no limit.
func (s *userShares) admitBytes(uid uint32, bytes int, now int64) bool {
	if uid == quota.Root {
		return true
	}
	fullAt := max(s.fullAt[uid], now) + int64(bytes)*int64(shareTime/shareBytes)
	if fullAt-now > int64(shareTime) {
		return false
	}
	if s.fullAt == nil {
		s.fullAt = make(map[uint32]int64)
	}
	s.fullAt[uid] = fullAt
	return true
}

// startInterval forgets the uses, and the users whose share is whole again.
func (s *userShares) startInterval(now int64) {
	s.uses, s.sharedUses = nil, 0
	maps.DeleteFunc(s.fullAt, func(_ uint32, fullAt int64) bool { return fullAt <= now })
}
