// Package cluster tests the lockfs binary with several hosts, usually three or four daemons on this
// machine. Each has its own data directory, mounts and address. The address is on loopback, or in a
// network namespace if the test needs partitions.
//
// The tests run in parallel and on busy machines, so none expects anything to happen quickly.
// Instead, they wait for a condition with a generous timeout. Where order matters, a test compares
// timestamps that it took in that order.
package cluster

import (
	"strconv"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	// TestDaemonRestarts needs to see all processes that use its mounts.
	harness.Main(m, map[string]harness.Program{
		"actor":            actor.Program,
		"append":           appendProgram,
		"change-files":     changeFilesProgram,
		"change-names":     changeNamesProgram,
		"count":            countProgram,
		"follow-file":      followFileProgram,
		"go-client":        goClientProgram,
		"increment":        incrementProgram,
		"inotify":          inotifyProgram,
		"inotify-delay":    inotifyDelayProgram,
		"lock-repeatedly":  lockRepeatedlyProgram,
		"claim":            claimProgram,
		"names-after":      namesAfterProgram,
		"notices":          noticesProgram,
		"observe":          observeProgram,
		"poll-delay":       pollDelayProgram,
		"read-after":       readAfterProgram,
		"read-cached":      cachedValueProgram,
		"sequencers":       sequencersProgram,
		"visibility-delay": visibilityDelayProgram,
		"watch-replaced":   watchReplacedProgram,
	})
}

const (
	ttl   = 4 * time.Second // session TTL for tests that wait for a session to expire
	limit = 3 * time.Minute // timeout for any single wait

	// loadedTTL is the session TTL for tests that wait for a killed leader's session to expire. The
	// other sessions must outlast the election, even under load.
	loadedTTL = 15 * time.Second
)

// parseNumber parses s as a decimal number. It returns 0 if s is not a number.
func parseNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// waitForResult repeats an actor's call until it returns the expected result.
func waitForResult(t *testing.T, a *actor.Actor, want, call string) {
	t.Helper()
	harness.WaitUntil(t, limit, call+" returns "+want, func() (string, bool) {
		got := a.Call(call)
		return got, got == want
	})
}

// earliestLeaseEnd returns a lower bound on when the host's lease expires, based on the remaining
// time that its status shows. A renewal can only extend the lease.
func earliestLeaseEnd(t *testing.T, d *harness.Daemon) time.Time {
	t.Helper()
	before := time.Now()
	status := d.Status()
	left, err := time.ParseDuration(status["lease"])
	if err != nil || left <= 0 {
		t.Fatalf("the host's lease: %q", status["lease"])
	}
	return before.Add(left)
}

func hasPassed(at time.Time) bool { return !time.Now().Before(at) }

// mustBeGrantedAfter waits until an actor's pending lock request is granted, and checks that this
// does not happen before leaseEnd, when the previous holder's lease expires.
func mustBeGrantedAfter(t *testing.T, a *actor.Actor, leaseEnd time.Time) {
	t.Helper()
	got := a.WaitResult()
	if now := time.Now(); now.Before(leaseEnd) {
		t.Errorf("granted %v before the lease of its holder ended", leaseEnd.Sub(now))
	}
	if got != "ok" {
		t.Fatalf("the waiting request: %s", got)
	}
}

// mustBeLost checks that a descriptor's lock is lost: every operation on the descriptor fails, and
// poll immediately reports an error.
func mustBeLost(t *testing.T, a *actor.Actor, fd string) {
	t.Helper()
	a.MustReturn("EIO", "pwrite "+fd+" 0 x")
	a.MustReturn("EIO", "pread "+fd+" 0 1")
	a.MustReturn("EIO", "fsync "+fd)
	a.MustReturn("ENOLCK", "flock "+fd+" sh,nb")
	switch got := a.Call("poll " + fd + " pri 0"); got {
	case "[err]", "[err hup]", "[pri err]", "[pri err hup]":
	default:
		t.Errorf("poll returns %s", got)
	}
}
