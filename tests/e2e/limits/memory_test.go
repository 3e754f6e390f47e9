package limits

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestUserMemoryLimitDoesNotAffectOtherUsers(t *testing.T) {
	const limit = 1 << 20
	d := startDaemon(t, "--max-user-client-memory", "1MiB")
	d.Shell(t).MustRun(`touch $M/held; exec 9<>$M/held`)
	for _, c := range []struct {
		thing, errno string
		most         int
	}{
		{"descriptors", "ENOMEM", 2048}, {"streams", "ENOMEM", 16}, {"texts", "ENOMEM", 1024},
		{"listings", "ENOMEM", 2048}, {"reads", "ENOMEM", 10}, {"writes", "ENOMEM", 10}, {"removed", "ESTALE", 2}, {"threads", "ENOMEM", 0},
		{"reads-of-one", "ENOMEM", 2048}, {"aliases", "ENOMEM", 3200},
	} {
		x := take(t, d, userA, c.thing)
		if x.errno != c.errno || x.count > c.most || x.count < c.most/4 {
			t.Errorf("%s: %s after %d, want %s after at most %d", c.thing, x.errno, x.count, c.errno, c.most)
		}
		d.MustRunScript(t, fmt.Sprintf(`setpriv --reuid %d --regid %[1]d --clear-groups sh -ec 'echo x >$M/other; cat $M/large@pr >/dev/null'`, userB))

		if c.thing == "writes" {
			before := usage(d, userA, "client-memory")
			if !d.TryTakeOver() {
				t.Fatalf("the reload failed:\n%s", d.Log())
			}
			if after := usage(d, userA, "client-memory"); after < before*3/4 || after > limit {
				t.Errorf("the user is charged %d bytes before a reload, and %d after it", before, after)
			}
		}

		x.end()
		harness.WaitUntil(t, time.Minute, "the memory for "+c.thing+" is given back", func() (string, bool) {
			// The kernel keeps a few nodes of .lockfs cached.
			left, cached := usage(d, userA, "client-memory"), 2048
			if c.thing == "aliases" {
				cached = limit / 4
				// Each lookup evicts some old aliases.
				d.MustRunScript(t, `stat $(yes $M/job@pr | head -100) >/dev/null`)
			}
			return strconv.Itoa(left), left <= cached
		})
	}
}

func TestUserCanLockAllRangesOfAFile(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	x := take(t, d, userA, "ranges")
	defer x.end()
	if x.count < 4090 || x.errno != "ENOLCK" {
		t.Errorf("got %s after %d byte ranges, want ENOLCK after at least 4090", x.errno, x.count)
	}
}

func TestReloadWithFullMemoryKeepsWaitsAndRemovedFiles(t *testing.T) {
	d := startDaemon(t, "--max-client-memory", "4MiB")
	holder := d.Shell(t)
	holder.MustRun(`exec 9<>$M/job; head -c 200000 /dev/zero | tee $M/a >$M/b`)
	waiter := d.Shell(t).Start(fmt.Sprintf(`cd $M; setpriv --reuid %d --regid %[1]d --clear-groups bash -c '
		exec 3<a 4<b
		cat job@pr & flock -s job true && wait $! && cat <&3 | wc -c'`, userB))
	harness.WaitUntil(t, time.Minute, "both requests wait", func() (string, bool) { return "", usage(d, userB, "waiters") == 2 })
	holder.MustRun(`rm $M/a $M/b`)
	if d.TryTakeOver("--max-user-client-memory", "1MiB") || !strings.Contains(d.Log(), "of removed files that user") {
		t.Fatalf("a reload whose memory limit is too low for the removed files should fail and say why:\n%s", d.Log())
	}

	ofRoot := take(t, d, 0, "descriptors")
	if !d.TryTakeOver() {
		t.Fatalf("the reload failed:\n%s", d.Log())
	}
	if out := d.MustRunScript(t, `cd /; LOCKFS_MOUNT= $BIN status 2>&1 || true`); strings.Contains(out, "several") {
		t.Errorf("with client memory exhausted, lockfs status should not complain about several mounts: %s", out)
	}
	ofRoot.end()
	holder.MustRun(`exec 9<&-`)
	if out := waiter.Wait().Out; strings.TrimSpace(out) != "200000" {
		t.Errorf("the waiter printed %q, want the removed file's size, 200000", out)
	}
	harness.WaitUntil(t, time.Minute, "the memory is given back", func() (string, bool) {
		left := usage(d, userB, "client-memory")
		return strconv.Itoa(left), 0 <= left && left <= 2048
	})
}

// The daemon's memory requirements, as stated in the manual. ownMemory is the baseline.
// limitsMemory is the extra memory needed once all default limits are reached and 1 GiB of client
// memory is in use.
//
// In addition, a daemon needs:
//   - 384 bytes per open file with an unread notice;
//   - 32 MiB for a user who has run out of client memory;
//   - up to 1.5 KiB per lock while it lists a file's locks;
//   - up to 400 MiB per mount for a reload during hundreds of large writes.
const (
	ownMemory    = 192 << 20
	limitsMemory = 4608 << 20
)

// TestFullLimitsFitIntoTheMemoryOfTheManual checks that the daemon's peak memory stays within what
// the manual states. The test drives the daemon to all of its limits and then saves a snapshot. It
// uses the default limits and 1 GiB of client memory, each divided by LOCKFS_LIMITS_DIVISOR. `make
// memory` sets that divisor to 1.
func TestFullLimitsFitIntoTheMemoryOfTheManual(t *testing.T) {
	divisor, err := strconv.Atoi(cmp.Or(os.Getenv("LOCKFS_LIMITS_DIVISOR"), "128"))
	if err != nil {
		t.Fatal(err)
	}
	part := func(n int) string { return strconv.Itoa(n / divisor) }
	d := startDaemon(t, "--max-nodes", part(1<<20), "--max-bytes", part(1<<30), "--max-locks", part(1<<20), "--max-waiters", part(1<<16),
		"--max-client-memory", part(1<<30), "--max-user-client-memory", part(480<<20),
		"--op-timeout", "1m", "--session-ttl", "1m")
	d.MustRunScript(t, makeDirs)

	step := func(uid int, thing, errno string) {
		x := take(t, d, uid, thing)
		t.Logf("%d %s, then %s: %d MiB at most", x.count, thing, x.errno, peakMemory(t, d)>>20)
		if x.errno != errno {
			t.Fatalf("taking %s failed with %s, want %s", thing, x.errno, errno)
		}
	}

	step(userA, "writes", "ENOMEM")
	step(0, "files", "ENOSPC")
	step(0, "bytes", "ENOSPC")
	locks := 0
	// A single process runs out of descriptors first, so start as many as needed.
	for x := (taker{errno: "EMFILE"}); x.errno == "EMFILE"; locks += x.count {
		x = takeFrom(t, d, 0, "file-locks", locks+locks/100)
	}
	if t.Logf("%d locks: %d MiB at most", locks, peakMemory(t, d)>>20); locks < 1<<20/divisor*9/10 {
		t.Fatal("the locks are not near their limit")
	}

	if r := d.RunScript(t, `$BIN snapshot save --mount $M $T/all.snap`, time.Hour); r.Code != 0 {
		t.Fatalf("snapshot save exited with code %d, want 0:\n%s", r.Code, r.Out)
	}
	peak, most := peakMemory(t, d), ownMemory+limitsMemory/divisor
	if t.Logf("%d MiB at most, of %d", peak>>20, most>>20); peak > most {
		t.Errorf("peak memory = %d MiB, want at most %d MiB", peak>>20, most>>20)
	}
}

func TestOtherUsersWaitsDoNotExhaustAHoldersMemory(t *testing.T) {
	t.Parallel()
	d := startDaemon(t, "--max-user-client-memory", "1MiB", "--max-user-locks", "200")
	defer take(t, d, userA, "readers").end()
	d.MustRunScript(t, `for i in {1..70}; do : <$M/job@ex,async; done`)
	streams := take(t, d, userA, "streams")
	defer streams.end()
	if streams.count < 8 {
		t.Errorf("the holder gets only %d streams of 64 KiB, and then %s", streams.count, streams.errno)
	}
}
