package harness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Status returns the fields of .lockfs/status, read through the lock view's mount.
func (d *Daemon) Status() map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/status")
}

// Digest returns the fields of .lockfs/digest: the log index and the hash of the host's state.
func (d *Daemon) Digest() map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/digest")
}

// HostStatus returns the fields of .lockfs/hosts/NAME, as this daemon reports them. The map is
// empty if the daemon knows no host with that name.
func (d *Daemon) HostStatus(name string) map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/hosts/" + name)
}

// readFields parses a file of KEY=VALUE lines. The path is relative to d.LockMount. It returns an
// empty map if the file cannot be read.
func (d *Daemon) readFields(path string) map[string]string {
	d.t.Helper()
	facts := map[string]string{}
	for line := range strings.Lines(d.RunScript(d.t, `cat $M/`+path+` 2>/dev/null`, 0).Out) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		facts[key] = value
	}
	return facts
}

// CountReplies estimates how many FUSE requests the daemon has replied to, by counting its write
// system calls. The count is slightly too high, because it includes other writes.
func (d *Daemon) CountReplies() int {
	d.t.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", d.PID()))
	if err != nil {
		d.t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		if n, ok := strings.CutPrefix(line, "syscw: "); ok {
			writes, err := strconv.Atoi(strings.TrimSpace(n))
			if err != nil {
				d.t.Fatal(err)
			}
			return writes
		}
	}
	d.t.Fatal("no syscw in /proc/PID/io")
	return 0
}
