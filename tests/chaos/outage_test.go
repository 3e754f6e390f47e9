package chaos

import (
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/tests/fixture"
	"github.com/lockfs/lockfs/tests/harness"
)

// This file contains the workload for `lockfs run --max-outage`, and the faults that target it.

const (
	outageWork = "max-outage"
	maxOutage  = 15 * time.Second
	// longestOutage is the longest outage that a writer survives, measured from the last session
	// renewal. After that time, `lockfs run` sends the writer its first signal.
	longestOutage = sessionTTL*95/100 + maxOutage - lease.DefaultGrace
)

func writeThroughOutages(p *process) error {
	if p.steps == 1 { // an open directory would keep a restarted daemon from closing the old session
		if err := unix.Close(p.dirFD); err != nil {
			return err
		}
	}
	err := p.write(harness.Binary(), "run", "-q", "--max-outage", maxOutage.String(), p.lockPath())
	if _, exited := errors.AsType[*exec.ExitError](err); exited && strings.Contains(err.Error(), "format level") {
		return unix.EOPNOTSUPP
	}
	return err
}

// cutJustShorter partitions a host for slightly less time than the writer on that host can survive.
// The time is shortened by a further quarter of a session TTL, because the last renewal that the
// writer knows about may already be that old.
func cutJustShorter(r *round, host int) {
	cutUnderWriter(r, host, longestOutage-sessionTTL/4-rand.N(4*time.Second))
}

// cutJustLonger partitions a host for a random time that the writer on that host may not survive.
// The partition ends between the earliest moment at which the writer could be terminated and the
// expiry of its lock.
func cutJustLonger(r *round, host int) {
	cutUnderWriter(r, host, longestOutage-sessionTTL/4+rand.N(sessionTTL*3/2))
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

// withStayingWriter waits until a writer on the given host holds the lock, and then calls the cause
// function to start an outage. It keeps that writer running until the writer has either regained
// the lock or lost it.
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
