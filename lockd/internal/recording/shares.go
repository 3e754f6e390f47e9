// This file limits how much of the host's bounded history each user can fill.

package recording

import (
	"maps"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/quota"
)

const (
	// maxRecordedPath limits the length of an escaped path in a history line, in bytes.
	maxRecordedPath = 1024

	// maxUses limits how many (process, resource) pairs are recorded for one user per
	// recordInterval, so that a program that locks a hundred thousand files cannot push everything
	// else out of the history. maxSharedUses limits the total for all users except root.
	maxUses       = 1000
	maxSharedUses = 4 * maxUses

	// Each user has a token bucket of shareBytes, which refills completely in shareTime.
	shareBytes = 4 << 20
	shareTime  = time.Hour
)

// shortenPath truncates a path whose escaped form exceeds maxRecordedPath. It keeps the leading
// directories that fit, followed by "…".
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

// userShares tracks how much each user has written to the history. The zero value is ready to use.
type userShares struct {
	uses       map[uint32]int   // by user, in the current interval
	sharedUses int              // the sum of uses, excluding root
	fullAt     map[uint32]int64 // when each user's token bucket is full again, on Recorder.Now's clock
}

// admitUse reports whether another (process, resource) pair may be recorded in the history for a
// user. If so, it counts the pair. Between two writes to the history, each user may add maxUses
// pairs, and all non-root users together may add maxSharedUses.
func (s *userShares) admitUse(uid uint32) bool {
	if s.uses[uid] >= maxUses {
		return false
	}
	if uid != quota.Root && s.sharedUses >= maxSharedUses {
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

// admitBytes charges the size of a history line to a user's token bucket. It returns false if the
// bucket has too few bytes left. Root has no limit.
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

// startInterval resets the per-user counts of buffered records. It is called each time the buffer
// is written to the history. It also deletes the token buckets that have refilled completely,
// because a missing bucket counts as full.
func (s *userShares) startInterval(now int64) {
	s.uses, s.sharedUses = nil, 0
	maps.DeleteFunc(s.fullAt, func(_ uint32, fullAt int64) bool { return fullAt <= now })
}
