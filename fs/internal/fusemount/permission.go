package fusemount

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

const containerAdvice = "start a container with --device /dev/fuse --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined"

// CheckPermission returns the error that New would return, if this machine evidently does not let
// the process mount at the given directory. A nil result does not promise that New will succeed.
func CheckPermission(point string) error {
	if seemsPermitted(point) {
		return nil
	}

	// Only an attempt can tell for sure, because some sandboxes replace fusermount3 with a program
	// that asks a privileged service. We avoid it otherwise, since other programs would see the mount.
	o, err := Options{MountPoint: point}.withDefaults()
	if err != nil {
		return err
	}
	m := &Mount{options: o, point: point}
	if err := m.attach(); err != nil {
		return err
	}
	_ = unix.Close(m.device)
	_ = unmountLazily(point, m.helper) // New also removes a dead mount
	return nil
}

func seemsPermitted(point string) bool {
	if probeDevice() != nil {
		return false
	}
	if os.Geteuid() == 0 {
		// Without options, this never mounts. It fails with EINVAL after the permission checks.
		err := unix.Mount("lockfs", point, "fuse.lockfs", unix.MS_NOSUID|unix.MS_NODEV, "")
		return !errors.Is(err, os.ErrPermission)
	}
	_, err := findHelper()
	return err == nil && canHelperGainPrivilege()
}

func probeDevice() error {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// canHelperGainPrivilege reports whether a setuid program would get CAP_SYS_ADMIN.
func canHelperGainPrivilege() bool {
	inBoundingSet, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_ADMIN, 0, 0, 0)
	noNewPrivileges, _ := unix.PrctlRetInt(unix.PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0)
	return inBoundingSet == 1 && noNewPrivileges == 0
}

// adviseOnFailure says what to do about a failed mount, or returns "" if it knows of nothing.
func adviseOnFailure(failure error) string {
	deviceErr := probeDevice()
	text := failure.Error() // fusermount3 reports its errno only as text
	switch {
	case errors.Is(deviceErr, os.ErrPermission):
		return "run sudo chmod 666 /dev/fuse, or " + containerAdvice
	case errors.Is(deviceErr, unix.ENOENT), errors.Is(deviceErr, unix.ENODEV):
		return "run sudo modprobe fuse, or " + containerAdvice
	case errors.Is(failure, unix.EACCES), strings.Contains(text, "mount failed: Permission denied"):
		return "look for an AppArmor or SELinux denial in the kernel's log, or " + containerAdvice
	case errors.Is(failure, unix.EPERM), strings.Contains(text, "mount failed: Operation not permitted"):
		return "mounting needs CAP_SYS_ADMIN, directly or through a setuid fusermount3; " + containerAdvice
	}
	return ""
}
