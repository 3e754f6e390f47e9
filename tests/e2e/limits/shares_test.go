package limits

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestUsersShareEachLimitAndRootKeepsAReserve(t *testing.T) {
	// The first user hits the per-user limit, the second stops at root's reserve, and root hits the
	// overall limit.
	for _, c := range []struct {
		thing, resource string
		args            string
		want            string
	}{
		{"files", "nodes", "--max-nodes 100 --max-user-nodes 50", "50 EDQUOT, 24 ENOSPC, 5 ENOSPC"},
		{"bytes", "bytes", "--max-bytes 1MiB --max-user-bytes 512KiB", "15 EDQUOT, 12 ENOSPC, 1 ENOSPC"},
		{"locks", "locks", "--max-locks 100 --max-user-locks 60", "60 ENOLCK, 34 ENOLCK, 5 ENOLCK"},
		{"waiters", "waiters", "--max-waiters 100 --max-user-waiters 60", "60 ENOLCK, 35 ENOLCK, 5 ENOLCK"},
		{"orphans", "persistent-locks", "--max-locks 40 --max-user-locks 25", "25 ENOLCK, 13 ENOLCK, 2 ENOLCK"},
	} {
		t.Run(c.thing, func(t *testing.T) {
			t.Parallel()
			d := startDaemon(t, strings.Fields(c.args)...)
			d.Shell(t).MustRun(makeDirs + `; touch $M/held; install -m 666 /dev/null $M/shared; exec 9<>$M/held`)
			var got []string
			for _, uid := range []int{userA, userB, 0} {
				x := take(t, d, uid, c.thing)
				got = append(got, fmt.Sprint(x.count, " ", x.errno))
			}
			if got := strings.Join(got, ", "); got != c.want {
				t.Errorf("counts and errors of the two users and root = %s, want %s", got, c.want)
			}

			used := usage(d, userA, c.resource)
			metric := fmt.Sprintf(`lockfs_user_usage{resource="%s",uid="%d"} %d`, c.resource, userA, used)
			if used == 0 || !strings.Contains(d.MustRunScript(t, `cat $M/.lockfs/metrics`), metric) {
				t.Errorf("the metrics lack %s", metric)
			}

			seen := d.MustRunScript(t, fmt.Sprintf(`setpriv --reuid %d --regid %[1]d --clear-groups grep -o '^user-[0-9]*' $M/.lockfs/status`, userB))
			if strings.TrimSpace(seen) != fmt.Sprint("user-", userB) {
				t.Errorf("the second user sees the usage of %q, want only their own", seen)
			}
		})
	}
}

func TestRunawayUserLeavesRoomWithoutPerUserLimits(t *testing.T) {
	for thing, want := range map[string]string{"locks": "89 5", "waiters": "90 5", "orphans": "90 5"} {
		t.Run(thing, func(t *testing.T) {
			t.Parallel()
			limit := "locks"
			if thing == "waiters" {
				limit = thing
			}
			d := startDaemon(t, "--max-"+limit, "100")
			d.Shell(t).MustRun(`touch $M/held; install -m 666 /dev/null $M/shared; exec 9<>$M/held`)
			runaway := take(t, d, userA, thing)
			if thing != "orphans" { // the status has no total for those
				out := d.MustRunScript(t, asUser(userA)+`$BIN run -s -w 1 $M/held true 2>&1 || true`)
				if !strings.Contains(out, "max-"+limit+", which is 100, is kept for other users") {
					t.Errorf("lockfs run printed %q, want the reason for the refusal", out)
				}
			}
			if got := fmt.Sprint(runaway.count, take(t, d, userB, thing).count); got != want {
				t.Errorf("the two users get %s, want %s", got, want)
			}
		})
	}
}

func TestOpenRefusedByALimitCreatesNoFile(t *testing.T) {
	t.Parallel()
	for thing, want := range map[string]string{"descriptors": "", "locks": "new-posix new-read"} {
		d := startDaemon(t, "--max-user-client-memory", "1MiB", "--max-user-locks", "10")
		take(t, d, userA, thing)
		got := d.MustRunScript(t, fmt.Sprintf(`setpriv --reuid %d --regid %[1]d --clear-groups bash -C -c '
			: >$M/new-lock; cat $M/new-key@ex,create; : >$P/new-posix; flock $M/new-read true; true' 2>/dev/null
			cd $P; echo $(ls | grep ^new)`, userA))
		if strings.TrimSpace(got) != want {
			t.Errorf("without more %s, the user has made %q, want %q", thing, got, want)
		}
	}
}

func TestUserCannotUseRootsReserveThroughRootsFile(t *testing.T) {
	t.Parallel()
	d := startDaemon(t, "--max-nodes", "60", "--max-bytes", "300KiB")
	got := d.MustRunScript(t, fmt.Sprintf(`cd %s; mkdir -m 777 open; install -m 666 /dev/null open/f
		setpriv --reuid %d --regid %[2]d --clear-groups bash -c '
			while ln open/f open/$((++i)); do :; done
			while printf %%1000s >>open/f; do :; done
			setfattr -n user.a -v "$(printf %%1000s)" open/f' 2>&1 | grep -c 'No space left'
		head -c 10000 /dev/zero >new`, d.PosixMount, userA))
	if strings.TrimSpace(got) != "3" {
		t.Errorf("%s of 3 ways to fill the file end with ENOSPC", got)
	}
}

func TestTokenAndListingInACrowd(t *testing.T) {
	t.Parallel()
	got := startDaemon(t).MustRunScript(t, `cd $M; ulimit -n 2000
		coproc { for i in {1..1100}; do exec {fd}<job@pr; done; echo; read _; }
		read _ <&${COPROC[0]}
		cat job@token 2>/dev/null || echo none
		exec 9<job@pr; $BIN check "$(cat job@sequencer)" --mount $M >/dev/null && echo valid
		test -e .lockfs/held/job/EX@nobody:1 || $BIN ls job | wc -l`)
	if got := strings.Join(strings.Fields(got), " "); got != "none valid 1102" {
		t.Errorf("token, sequencer check and listing length = %q, want none valid 1102", got)
	}
}

func TestWhyNamesALockDelay(t *testing.T) {
	t.Parallel()
	d := startDaemon(t, "--session-ttl", "4s")
	d.Shell(t).MustRun(`mkdir $M/d; touch $M/d/f; setfattr -n user.lockfs.lockdelay -v 60 $M/d; exec 9<$M/d@pr`)
	d.Kill()
	d.Start()
	harness.WaitUntil(t, time.Minute, "why names the delay", func() (string, bool) {
		got := d.MustRunScript(t, `exec 9<$M/d/f@ex,async; $BIN why $M/d/f`)
		return got, strings.Contains(got, " is in a lock delay")
	})
}

func TestPerUserLimitSurvivesReloadsUntilSetToZero(t *testing.T) {
	d := startDaemon(t)
	for _, c := range []struct{ args, want string }{{"--max-user-nodes 7", "7"}, {"", "7"}, {"--max-user-nodes 0", ""}} {
		if !d.TryTakeOver(strings.Fields(c.args)...) {
			t.Fatalf("the reload failed:\n%s", d.Log())
		}
		harness.WaitUntil(t, time.Minute, "the limit is "+c.want, func() (string, bool) {
			got := d.Status()["max-user-nodes"]
			return got, got == c.want
		})
	}
}

func TestReaderThatMayNotLockIsChargedForReplacedFiles(t *testing.T) {
	t.Parallel()
	d := startDaemon(t, "--max-bytes", "1MiB")
	got := d.MustRunScript(t, fmt.Sprintf(`cd %s; setfattr -n user.lockfs.readerlocks -v 0 .; echo first >conf
		coproc setpriv --reuid %d --regid %[2]d --clear-groups bash -c '
			while read _; do exec {fd}<conf; first=${first:-$fd}; echo; done; flock -n $first 2>/dev/null || cat <&$first'
		exec 7>&${COPROC[1]} 8<&${COPROC[0]} {COPROC[1]}>&-
		for i in {1..10}; do
			echo >&7; read _ <&8
			head -c 200k /dev/zero >new && mv new conf || exit
		done
		exec 7>&-; cat <&8`, d.PosixMount, userA))
	if strings.TrimSpace(got) != "first" {
		t.Errorf("the reader got %q from its first descriptor, want the file's original contents", got)
	}
}

func TestConcurrentHistoryQueriesAllSucceed(t *testing.T) {
	t.Parallel()
	startDaemon(t).MustRunScript(t, `for i in {1..300}; do flock $M/a$i true; done
		seq 24 | xargs -P 24 -I{} $BIN events --since 1h $M >/dev/null`)
}
