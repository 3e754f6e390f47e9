package web

import (
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs"
)

// NormalizeFilter spells a typed or pasted path as the page does: without its mount point, and with
// unprintable characters escaped.
func NormalizeFilter(filter string, mounts []*fs.Mounted) string {
	for _, m := range mounts {
		if below, isInside := strings.CutPrefix(filter+"/", m.MountPoint()+"/"); isInside && isPublic(m) {
			return output.Printable(strings.TrimSuffix("/"+below, "/"))
		}
	}
	return output.Printable(filter)
}
