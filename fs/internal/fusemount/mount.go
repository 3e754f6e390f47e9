package fusemount

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Options configures a mount. Only MountPoint is required.
type Options struct {
	MountPoint string // an existing directory
	FSName     string // the source shown in mount tables; "": lockfs
	// Subtype is the part of the mount's file system type after "fuse.". New uses it to recognize
	// dead mounts. The default is lockfs.
	Subtype string
	// AllowOther asks that other users be allowed to access the mount. The system may not permit
	// that, so the method [Mount.AllowOther] reports the outcome.
	AllowOther bool
	AllowAll   bool // disable the kernel's permission checks, leaving them to the daemon
	// MaxWrite is the size of the largest READ and WRITE in bytes, a multiple of 4096 up to 1 MiB.
	// The default is 128 KiB.
	MaxWrite int
	Logger   *slog.Logger // nil: slog.Default()

	// MakeWritable, if not nil, is called just before fusermount3 runs, which demands that the user
	// may write to the mount point. The function that it returns is called just afterward.
	MakeWritable func(mountPoint string) (restore func())
}

func (o Options) withDefaults() (Options, error) {
	if o.FSName == "" {
		o.FSName = "lockfs"
	}
	if o.Subtype == "" {
		o.Subtype = "lockfs"
	}
	if o.MaxWrite == 0 {
		o.MaxWrite = 128 << 10
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}

	switch {
	case o.MountPoint == "":
		return o, errors.New("mount: no mount point given")
	case strings.ContainsRune(o.MountPoint, 0) || strings.ContainsRune(o.FSName, 0):
		return o, errors.New("mount: a NUL byte in the mount point or the source name")
	case !isValidSubtype(o.Subtype):
		return o, fmt.Errorf("mount: subtype %q: only letters, digits, '-' and '_'", o.Subtype)
	case o.MaxWrite < 4096 || o.MaxWrite > 1<<20 || o.MaxWrite%4096 != 0:
		return o, fmt.Errorf("mount: max write %d must be a multiple of 4096, up to 1 MiB", o.MaxWrite)
	}
	return o, nil
}

func isValidSubtype(s string) bool {
	for _, r := range s {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_':
		default:
			return false
		}
	}
	return s != "" && len(s) <= 32
}

// Mount is a mounted FUSE file system.
type Mount struct {
	options     Options
	point       string // absolute, without symbolic links
	id          uint64 // mount ID in mountinfo
	connection  uint32 // connection number in /sys/fs/fuse/connections
	allowOther  bool
	helper      string      // path of the fusermount3 used to mount; "" for mount(2)
	device      int         // descriptor of /dev/fuse
	abortSwitch *os.File    // see fusectl.OpenAbortSwitch; nil if this process may not abort
	aborter     *aborter    // nil if it could not be started
	isUnmounted atomic.Bool // set by AwaitUnmount; id and connection may since have been reused
}

// New mounts a file system. As root it uses mount(2); for other users, or if root lacks the
// privilege, it uses fusermount3. It first removes any dead mount of the same subtype from the
// mount point, and fails with EBUSY if it finds a live one.
//
// The caller must serve the requests that arrive on [Mount.Device], and close that descriptor when
// done. The calling process must reply to INIT before accessing the mount.
func New(o Options) (*Mount, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	point, err := clearMountPoint(o)
	if err != nil {
		return nil, err
	}

	m := &Mount{options: o, point: point, device: -1}
	if err := m.attach(); err != nil {
		return nil, err
	}

	if err := m.identify(); err != nil {
		// If another file system covers our mount, Unmount does nothing, but closing the device
		// still ends the connection.
		_ = m.Unmount()
		_ = unix.Close(m.device)
		return nil, err
	}

	m.setUpAborter()
	m.ArmAborter()
	return m, nil
}

// attach mounts in whichever way this process may. Its error includes advice.
func (m *Mount) attach() (err error) {
	if os.Geteuid() != 0 {
		err = m.mountByHelper()
	} else {
		err = m.mountDirectly()
		if _, missing := findHelper(); missing == nil && errors.Is(err, unix.EPERM) {
			err = m.mountByHelper()
		}
	}
	if err == nil {
		return nil
	}
	if advice := adviseOnFailure(err); advice != "" {
		return fmt.Errorf("%w; %s", err, advice)
	}
	return err
}

// mountDirectly opens /dev/fuse and mounts it with mount(2), which requires privileges.
func (m *Mount) mountDirectly() error {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("mount %s: opening /dev/fuse (is the fuse module loaded?): %w", m.point, err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,max_read=%d", fd, os.Geteuid(), os.Getegid(), m.options.MaxWrite)
	if !m.options.AllowAll {
		options += ",default_permissions"
	}
	if m.options.AllowOther {
		options += ",allow_other"
	}
	err = unix.Mount(m.options.FSName, m.point, "fuse."+m.options.Subtype, unix.MS_NOSUID|unix.MS_NODEV, options)
	if err != nil {
		_ = unix.Close(fd)
		return fmt.Errorf("mount %s: %w", m.point, err)
	}
	m.device, m.allowOther = fd, m.options.AllowOther
	return nil
}

// identify records the mount ID and connection number, by which later calls recognize this mount.
func (m *Mount) identify() error {
	p, err := mountinfo.Find(m.point)
	if err != nil {
		return fmt.Errorf("mount %s: cannot find the new mount: %w", m.point, err)
	}
	if p.Mount.Type != "fuse."+m.options.Subtype || !p.IsMountPoint() {
		return fmt.Errorf("mount %s: another file system was immediately mounted over it: %s", m.point, p.Mount.Type)
	}
	m.id, m.connection = p.Mount.ID, unix.Minor(p.Mount.Dev)
	return nil
}

// Device returns the descriptor of /dev/fuse from which the requests are read.
func (m *Mount) Device() int { return m.device }

// MaxWrite returns the maximum size of a READ or WRITE, in bytes.
func (m *Mount) MaxWrite() int { return m.options.MaxWrite }

// MountPoint returns the path of the mount point, absolute and without symbolic links.
func (m *Mount) MountPoint() string { return m.point }

// ConnectionNumber returns the connection's number in /sys/fs/fuse/connections.
func (m *Mount) ConnectionNumber() uint32 { return m.connection }

// AllowOther reports whether other users can access the mount, which requires both
// Options.AllowOther and the system's permission.
func (m *Mount) AllowOther() bool { return m.allowOther }

// OpenRoot opens the mount's root directory with O_PATH, which sends no request to the daemon. It
// returns false if the mount point no longer leads to that directory. That happens if the mount has
// been unmounted, or is covered by something other than a bind mount of itself. While the
// descriptor is open, umount(8) reports the mount as busy, and the connection survives a lazy
// unmount.
func (m *Mount) OpenRoot() (fd int, ok bool) {
	fd, err := unix.Open(m.point, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, false
	}
	var st unix.Statx_t
	err = unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	isOwnRoot := st.Dev_major == 0 && st.Dev_minor == m.connection && st.Ino == fuse.FUSE_ROOT_ID
	if err != nil || !isOwnRoot {
		_ = unix.Close(fd)
		return -1, false
	}
	return fd, true
}
