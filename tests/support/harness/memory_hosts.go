package harness

import (
	"fmt"
	"testing"
	"time"
)

// StartShort starts a single host with an in-memory log and the given session TTL. A test can make
// the session expire by calling DisconnectLog.
func StartShort(t testing.TB, ttl time.Duration, views ...string) *Daemon {
	t.Helper()
	return StartHosts(t, 1, ttl, views...)[0]
}

// StartHosts starts one process that serves a cluster of n hosts. The hosts share an in-memory log
// at the newest format level, and each has its own mounts. A host's session expires when the log
// has received nothing from it for ttl.
func StartHosts(t testing.TB, n int, ttl time.Duration, views ...string) []*Daemon {
	t.Helper()
	d := Prepare(t, Options{Views: views})
	d.isTestBinary, d.sessionTTL = true, ttl
	for i := 2; i <= n; i++ {
		p := &Daemon{Dir: d.Dir, t: t, options: d.options, isTestBinary: true, hostNumber: i, log: d.log}
		p.makeMountPoints(fmt.Sprint(i))
		d.otherHosts = append(d.otherHosts, p)
	}
	d.Start()
	for _, p := range d.otherHosts {
		p.cmd, p.stdin, p.commandDone, p.exited = d.cmd, d.stdin, d.commandDone, d.exited
	}
	return append([]*Daemon{d}, d.otherHosts...)
}

// DisconnectLog partitions the host from the in-memory log: its proposals are not committed, and it
// receives no entries.
func (d *Daemon) DisconnectLog() {
	d.t.Helper()
	d.sendCommand(disconnectLog)
}

// ReconnectLog heals the partition created by DisconnectLog.
func (d *Daemon) ReconnectLog() {
	d.t.Helper()
	d.sendCommand(reconnectLog)
}

// HoldLog pauses the delivery of log entries to the host. Its own proposals are still committed.
func (d *Daemon) HoldLog() {
	d.t.Helper()
	d.sendCommand(holdLog)
}

// RestoreLog resumes delivery after HoldLog. The host receives a snapshot of the state instead of
// the entries that it missed.
func (d *Daemon) RestoreLog() {
	d.t.Helper()
	d.sendCommand(restoreLog)
}

// SuspendMounts performs the first step of a reload on a host started by StartHosts: it suspends
// the mounts. The host keeps applying the log until TakeOver completes the reload.
func (d *Daemon) SuspendMounts() {
	d.t.Helper()
	d.sendCommand(suspendMounts)
}

// TakeOver reloads the daemon, replacing its host and mounts as an upgrade would. Programs that use
// the mounts keep running.
func (d *Daemon) TakeOver() {
	if !d.isTestBinary {
		d.takeOverProgram()
		return
	}
	d.t.Helper()
	d.sendCommand(takeOver)
}

// sendCommand sends a command for this host to the daemon process that StartHosts started. It waits
// until the command has completed.
func (d *Daemon) sendCommand(command string) {
	d.t.Helper()
	if _, err := fmt.Fprintln(d.stdin, command, d.hostNumber); err != nil {
		d.t.Fatalf("%s: %v", command, err)
	}
	select {
	case <-d.commandDone:
	case <-d.exited:
		d.t.Fatalf("the daemon exited before it had done: %s", command)
	case <-time.After(commandTimeout):
		d.failHung(command)
	}
}
