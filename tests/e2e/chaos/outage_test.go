package chaos

import (
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// This file contains the workload for `lockfs run --max-outage`, and the faults that target it.

const (
	outageWork = "max-outage"
	maxOutage  = 15 * time.Second
	// longestOutage is how long `lockfs run --max-outage` lets its command run after the last
	// session renewal. It then starts to terminate the command.
	longestOutage = sessionTTL*95/100 + maxOutage - lease.DefaultGrace
)

func writeThroughOutages(p *process) error {
	if p.steps == 1 { // an open directory would keep a restarted daemon from closing the old session
		if err := unix.Close(p.dirFD); err != nil {
			return err
		}
	}
	return p.write(harness.Binary(), "run", "-q", "--max-outage", maxOutage.String(), p.lockPath())
}

// cutJustShorter partitions a host for almost as long as `lockfs run --max-outage` can tolerate.
//
// longestOutage counts from the last renewal, which may already be a quarter of a session TTL old
// when the partition starts. cutJustShorter subtracts that time, and a small random margin.
func cutJustShorter(r *round, host int) {
	cutUnderWriter(r, host, longestOutage-sessionTTL/4-effort.RandomBelow(4*time.Second))
}

// cutJustLonger partitions a host for so long that `lockfs run --max-outage` may terminate its
// command. The duration is random, but too short for the command's lock to expire.
func cutJustLonger(r *round, host int) {
	cutUnderWriter(r, host, longestOutage-sessionTTL/4+effort.RandomBelow(sessionTTL*3/2))
}

func cutUnderWriter(r *round, host int, length time.Duration) {
	r.withStayingWriter(host, "a cut of "+length.Round(time.Second/10).String(), func() {
		r.cluster.Network.CutLink(host)
		time.Sleep(length)
		r.cluster.Network.RestoreLink(host)
	})
}

func killUnderWriter(r *round, host int) {
	r.withStayingWriter(host, "a crash", r.cluster.Hosts[host].Kill)
}

// withStayingWriter starts an outage while a `lockfs run --max-outage` command on the given host
// holds the lock. It calls `cause` to start the outage. The command is told to keep writing until
// the host has recovered, but it may lose the lock before then.
func (r *round) withStayingWriter(host int, outage string, cause func()) {
	r.expectLoss(host)
	flag := flagPath(r.journals, harness.HostName(host)) + "-" + outageWork
	fixture.Must(r.t, os.WriteFile(flag, nil, 0o644))
	var writer string
	harness.WaitUntil(r.t, limit, "a writer of the host stays", func() (string, bool) {
		lines := r.readJournals()[outageWork]
		if len(lines) <= shortWrites {
			return "", false
		}
		last := lines[len(lines)-shortWrites-1:]
		writer = last[0]
		return writer, strings.HasPrefix(writer, harness.HostName(host)+" ") && len(slices.Compact(last)) == 1
	})

	cause()
	d := r.cluster.Hosts[host]
	harness.WaitUntil(r.t, limit, "the lock is held again", func() (string, bool) {
		r.checkWorkers()
		listing := d.RunScript(r.t, "grep -qx state=safe $M/.lockfs/status && $BIN ls $M/"+outageWork, limit).Out
		return listing, strings.Contains(listing, " held ")
	})

	before := len(r.readJournals()[outageWork])
	harness.WaitUntil(r.t, limit, "a further write", func() (string, bool) {
		r.checkWorkers()
		lines := r.readJournals()[outageWork]
		if len(lines) > before {
			r.t.Logf("the writer has survived %s: %v", outage, lines[before] == writer)
		}
		return "", len(lines) > before
	})
	fixture.Must(r.t, os.Remove(flag))
}
