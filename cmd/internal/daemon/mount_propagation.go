package daemon

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A container without shared mounts can serve a mount that it has taken over. But a mount that it
// makes stays inside it, and programs outside would lock files of the bare mount point.

const shareMount = "set mountPropagation: Bidirectional on its volume, or use the rshared option"

func unsharedMount(point string) string {
	return "a mount that this daemon makes at " + point + " would not be seen outside its container"
}

// findUnsharedMount returns a mount point of the options whose mount reaches no other namespace, or
// "" if none is known.
func findUnsharedMount(o *settings.Options) string {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(text)) {
		// the tags stand before the dash, and the blanks of a path are escaped
		if mount, _, _ := strings.Cut(line, " - "); strings.Contains(mount, " shared:") {
			continue
		}
		for _, m := range mountinfo.Parse(line) {
			if slices.ContainsFunc(o.Mounts, func(p settings.MountPoint) bool { return p.Dir == m.Point }) {
				return m.Point
			}
		}
	}
	return ""
}

// isInOtherMountNamespace reports whether a process is known to have other mounts than this one.
func isInOtherMountNamespace(pid int) bool {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	other, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	return err == nil && other != own
}

// checkNodeSeesMounts returns an error if this daemon serves a node of Kubernetes, and has made a
// mount that the node does not get.
func checkNodeSeesMounts(o *settings.Options) error {
	if o.TakeOver != settings.TakeOverIfRunning || os.Getenv("KUBERNETES_SERVICE_HOST") == "" {
		return nil
	}
	if point := findUnsharedMount(o); point != "" {
		return &exit.Error{Op: "mount", What: unsharedMount(point), Do: shareMount, Code: exit.NoInput}
	}
	return nil
}
