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

// A container without shared mount propagation can serve a mount that it took over in a reload. But
// any mount that it creates is visible only inside it, so programs outside would lock ordinary
// files in the bare mount point.

const shareMount = "set mountPropagation: Bidirectional on its volume, or use the rshared option"

func unsharedMount(point string) string {
	return "a mount that this daemon makes at " + point + " would not be seen outside its container"
}

// findUnsharedMount returns a configured mount point whose mount does not propagate to other mount
// namespaces, or "" if it finds none.
func findUnsharedMount(o *settings.Options) string {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(text)) {
		// The propagation tags come before " - ". Spaces in paths are escaped, so a path cannot
		// match.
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

// isInOtherMountNamespace reports whether a process is known to be in a different mount namespace.
func isInOtherMountNamespace(pid int) bool {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	other, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	return err == nil && other != own
}

// checkNodeSeesMounts returns an error if this daemon serves a Kubernetes node but has created a
// mount that does not propagate to the node.
func checkNodeSeesMounts(o *settings.Options) error {
	if o.TakeOver != settings.TakeOverIfRunning || os.Getenv("KUBERNETES_SERVICE_HOST") == "" {
		return nil
	}
	if point := findUnsharedMount(o); point != "" {
		return &exit.Error{Op: "mount", What: unsharedMount(point), Do: shareMount, Code: exit.NoInput}
	}
	return nil
}
