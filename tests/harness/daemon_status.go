package harness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Status returns the keys and values of .lockfs/status in the mount of view lock.
func (d *Daemon) Status() map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/status")
}

// Digest returns the index of the host's state and the hash of this state, from .lockfs/digest.
func (d *Daemon) Digest() map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/digest")
}

// HostStatus returns what this daemon shows of a host of its cluster. It is empty if the daemon
// shows no host with this name.
func (d *Daemon) HostStatus(name string) map[string]string {
	d.t.Helper()
	return d.readFields(".lockfs/hosts/" + name)
}

// readFields reads the lines KEY=VALUE of a file in the mount of view lock. A file that cannot be
// read has none.
func (d *Daemon) readFields(path string) map[string]string {
	d.t.Helper()
	facts := map[string]string{}
	for line := range strings.Lines(d.RunScript(d.t, `cat $M/`+path+` 2>/dev/null`, 0).Out) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		facts[key] = value
	}
	return facts
}

// CountReplies returns how many times the daemon has called write(2). That is once for each FUSE
// request, and a few times more.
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
