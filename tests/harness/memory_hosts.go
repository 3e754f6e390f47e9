package harness

import (
	"fmt"
	"testing"
	"time"
)

// StartShort is Start for a daemon whose log can be disconnected, and whose session ends ttl after
// that.
func StartShort(t testing.TB, ttl time.Duration, views ...string) *Daemon {
	t.Helper()
	return StartHosts(t, 1, ttl, views...)[0]
}

// StartHosts starts one process that serves several hosts of one cluster. They share a log in
// memory, and each host has mounts of its own. A host's session ends when the log has received
// nothing from the host for ttl.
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

// DisconnectLog cuts the host off from its log: nothing that the host proposes is committed, and it
// receives no entries.
func (d *Daemon) DisconnectLog() {
	d.t.Helper()
	d.sendCommand(disconnectLog)
}

// ReconnectLog ends a DisconnectLog.
func (d *Daemon) ReconnectLog() {
	d.t.Helper()
	d.sendCommand(reconnectLog)
}

// HoldLog holds back the entries that the host would receive. What the host proposes is still
// committed.
func (d *Daemon) HoldLog() {
	d.t.Helper()
	d.sendCommand(holdLog)
}

// RestoreLog ends a HoldLog. The host gets a snapshot of the state instead of the entries that were
// held back.
func (d *Daemon) RestoreLog() {
	d.t.Helper()
	d.sendCommand(restoreLog)
}

// RaiseLevel gives the cluster of a host of StartHosts the newest format level.
func (d *Daemon) RaiseLevel() {
	d.t.Helper()
	d.sendCommand(raiseLevel)
}

// SuspendMounts suspends the mounts of a host of StartHosts. The host goes on with the log until
// TakeOver does the rest.
func (d *Daemon) SuspendMounts() {
	d.t.Helper()
	d.sendCommand(suspendMounts)
}

// TakeOver replaces the host and its mounts by others, as the start of another version of the
// program does. Programs go on.
func (d *Daemon) TakeOver() {
	if !d.isTestBinary {
		d.takeOverProgram()
		return
	}
	d.t.Helper()
	d.sendCommand(takeOver)
}

// sendCommand sends the daemon a command for this host and waits until the daemon has carried it
// out.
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
