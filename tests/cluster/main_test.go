// Package cluster tests the lockfs program on several hosts: three or four daemons on this machine.
// Each has a data directory, mounts and an address of its own, on loopback or, where links must be
// cut, in a network namespace.
//
// The tests run in parallel and on busy machines. So no test expects something within a short time:
// it waits for a condition with a generous limit. Where an order matters, a test compares times
// that it took in that order.
package cluster

import (
	"strconv"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/harness"
)

func TestMain(m *testing.M) {
	// TestDaemonRestarts needs to see all processes that use its mounts
	harness.EnterMountNamespace()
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
		"poll-delay":       pollDelayProgram,
		"read-cached":      cachedValueProgram,
		"sequencers":       sequencersProgram,
		"visibility-delay": visibilityDelayProgram,
		"watch-replaced":   watchReplacedProgram,
	})
}

const (
	ttl   = 4 * time.Second // time to live of sessions whose end a test waits for
	limit = 3 * time.Minute // for every single wait
)

// parseNumber returns the number in a text, or 0 if there is none.
func parseNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// waitForResult repeats a call until it has the wanted result.
func waitForResult(t *testing.T, a *actor.Actor, want, call string) {
	t.Helper()
	harness.WaitUntil(t, limit, call+" returns "+want, func() (string, bool) {
		got := a.Call(call)
		return got, got == want
	})
}

// earliestLeaseEnd returns a time at which the host still has its lease: the end of the lease as
// the host shows it now. A renewal can only move the end to a later time.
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

// hasPassed reports whether a time is over.
func hasPassed(at time.Time) bool { return !time.Now().Before(at) }

// mustBeGrantedAfter waits until the lock that an actor has requested is granted, which must not
// happen before the lease of its former holder has ended.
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

// mustBeLost checks that the lock of a descriptor is lost: every use of the descriptor fails, and
// poll returns at once.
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
