package control

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
)

// IsSlot reports whether a tree path is one of the slot files used by `lockfs run --slots`.
func (m Mount) IsSlot(path string) bool {
	if !state.IsSlotName(filepath.Base(path)) {
		return false
	}
	_, err := unix.Getxattr(m.PathInMount(filepath.Dir(path)), state.XattrSlots, nil)
	return err == nil
}
