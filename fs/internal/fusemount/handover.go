package fusemount

import (
	"fmt"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Handover identifies a mount to the process that takes it over in a reload. It is encoded with
// encoding/gob, so fields may be added, but existing fields must keep their meaning.
type Handover struct {
	MountPoint      string
	ID              uint64 // mount ID, as listed in MountNamespace's mountinfo
	Connection      uint32
	AllowOther      bool
	AllowAll        bool
	Helper          string
	FSName, Subtype string
	MaxWrite        int

	// The exporting process's namespaces, as read from the links in /proc/self/ns. The PID
	// namespace matters because the kernel reports thread IDs relative to the namespace of the
	// process that mounted.
	PIDNamespace, MountNamespace string
}

// Export describes the mount for a reload. The caller must also pass the device descriptor to the
// next process, as the same open file description.
func (m *Mount) Export() (Handover, error) {
	h := Handover{
		MountPoint: m.point, ID: m.id, Connection: m.connection, AllowOther: m.allowOther, AllowAll: m.options.AllowAll, Helper: m.helper,
		FSName: m.options.FSName, Subtype: m.options.Subtype, MaxWrite: m.options.MaxWrite,
	}
	var err error
	h.PIDNamespace, h.MountNamespace, err = ownNamespaces()
	return h, err
}

func ownNamespaces() (pid, mount string, err error) {
	if pid, err = os.Readlink("/proc/self/ns/pid"); err == nil {
		mount, err = os.Readlink("/proc/self/ns/mnt")
	}
	return pid, mount, err
}

// Import takes over a mount that another process is still serving. It takes ownership of the device
// descriptor, and closes it on error. Call ArmAborter when this process starts serving the mount.
//
// The two processes may be in different mount namespaces, such as two containers, provided that
// both see the mount at the same mount point.
func Import(h Handover, device int, logger *slog.Logger) (*Mount, error) {
	o, err := Options{
		MountPoint: h.MountPoint, FSName: h.FSName, Subtype: h.Subtype, AllowOther: h.AllowOther, AllowAll: h.AllowAll, MaxWrite: h.MaxWrite,
		Logger: logger,
	}.withDefaults()
	if err == nil {
		h.ID, err = checkHandover(h, device)
	}
	if err != nil {
		_ = unix.Close(device)
		return nil, fmt.Errorf("take over the mount %s: %w", h.MountPoint, err)
	}

	m := &Mount{
		options: o, point: h.MountPoint, id: h.ID, connection: h.Connection, allowOther: h.AllowOther, helper: h.Helper, device: device,
	}
	m.setUpAborter()
	return m, nil
}

// checkHandover checks that this process can serve a mount. It returns the ID of the mount in this
// mount namespace.
func checkHandover(h Handover, device int) (id uint64, err error) {
	pid, mount, err := ownNamespaces()
	if err != nil {
		return 0, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(device, &st); err != nil {
		return 0, fmt.Errorf("its device: %w", err)
	}

	switch {
	case st.Mode&unix.S_IFMT != unix.S_IFCHR || st.Rdev != unix.Mkdev(10, 229):
		return 0, fmt.Errorf("descriptor %d is not /dev/fuse", device)
	case pid != h.PIDNamespace:
		return 0, fmt.Errorf("this process is in the PID namespace %s, but the mount was made in %s, and the kernel does not allow that to "+
			"change; start both in one container, or in containers with the PID namespace of the host (hostPID: true, --pid host)", pid, h.PIDNamespace)
	case mount == h.MountNamespace:
		return h.ID, nil // valid even after a lazy unmount, while files are still open
	}
	return findCopy(h)
}

// findCopy finds a mount that has propagated from another mount namespace into this one, and
// returns its local mount ID.
func findCopy(h Handover) (id uint64, err error) {
	mounts, err := mountinfo.Read()
	if err != nil {
		return 0, err
	}
	for _, m := range mounts {
		if m.Point == h.MountPoint && m.Dev == unix.Mkdev(0, h.Connection) {
			id = m.ID // if there are several copies, the last one is on top
		}
	}
	if id == 0 {
		return 0, fmt.Errorf("the mount is in another mount namespace and not visible at %s in this one; both containers must share the "+
			"directory above it (mountPropagation: Bidirectional, or the volume option rshared)", h.MountPoint)
	}
	return id, nil
}
