package fusemount

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

// mountByHelper mounts with fusermount3, which is setuid root. fusermount3 opens the device and
// sends the descriptor back over a socket. It refuses allow_other to ordinary users unless
// fuse.conf permits it, so we pass that option only if it is permitted, and retry without it on
// failure.
func (m *Mount) mountByHelper() error {
	helper, err := findHelper()
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.point, err)
	}
	if m.options.MakeWritable != nil {
		restore := m.options.MakeWritable(m.point)
		defer restore()
	}

	allow := m.options.AllowOther && (os.Geteuid() == 0 || permitsAllowOther("/etc/fuse.conf"))
	fd, err := runHelper(helper, m.point, m.helperOptions(allow))
	if err != nil && allow {
		allow = false
		fd, err = runHelper(helper, m.point, m.helperOptions(false))
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.point, err)
	}
	m.device = fd
	m.helper = helper
	m.allowOther = allow
	return nil
}

// helperOptions returns the argument of fusermount3's -o. It escapes commas and backslashes in the
// source name: a comma would start another option.
func (m *Mount) helperOptions(allowOther bool) string {
	options := []string{"nosuid", "nodev"}
	if !m.options.AllowAll {
		options = append(options, "default_permissions")
	}
	options = append(options,
		fmt.Sprintf("max_read=%d", m.options.MaxWrite),
		"subtype="+m.options.Subtype,
		"fsname="+strings.NewReplacer(`\`, `\\`, `,`, `\,`).Replace(m.options.FSName))
	if allowOther {
		options = append(options, "allow_other")
	}
	return strings.Join(options, ",")
}

// runHelper runs fusermount3 and returns the descriptor of the device that it opened.
func runHelper(helper, mountPoint, options string) (fd int, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("socketpair: %w", err)
	}
	helperEnd := os.NewFile(uintptr(pair[1]), "fusermount")
	defer unix.Close(pair[0])

	var stderr bytes.Buffer
	cmd := exec.Command(helper, "-o", options, "--", mountPoint)
	cmd.Env = []string{"_FUSE_COMMFD=3", "LC_ALL=C"}
	cmd.ExtraFiles = []*os.File{helperEnd}
	cmd.Stderr = &stderr
	err = cmd.Run()
	_ = helperEnd.Close() // a socket
	if err != nil {
		return -1, helperError(helper, err, &stderr)
	}
	return receiveDevice(pair[0])
}

// receiveDevice returns the descriptor that fusermount3 has sent.
func receiveDevice(socket int) (fd int, err error) {
	var data [1]byte
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(socket, data[:], control, unix.MSG_CMSG_CLOEXEC|unix.MSG_DONTWAIT)
	if err != nil {
		return -1, fmt.Errorf("cannot receive the device from fusermount3: %w", err)
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) != 1 {
		return -1, fmt.Errorf("fusermount3 sent no device: %w", errors.Join(err, unix.EPROTO))
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return -1, fmt.Errorf("fusermount3 sent no device: %w", errors.Join(err, unix.EPROTO))
	}
	return fds[0], nil
}

// helperError builds the error for a failed fusermount3 run. It uses the program's error output if
// there is any, and otherwise its exit status.
func helperError(helper string, err error, stderr *bytes.Buffer) error {
	if text := strings.TrimSpace(stderr.String()); text != "" {
		return fmt.Errorf("%s: %s", helper, strings.TrimPrefix(text, helper+": "))
	}
	return fmt.Errorf("%s: %w", helper, err)
}

// findHelper returns the path of fusermount3. It looks where distributions install it, then in
// $PATH.
func findHelper() (string, error) {
	for _, path := range []string{"/usr/bin/fusermount3", "/bin/fusermount3", "/usr/local/bin/fusermount3",
		"/run/wrappers/bin/fusermount3"} {
		if unix.Access(path, unix.X_OK) == nil {
			return path, nil
		}
	}
	if path, err := exec.LookPath("fusermount3"); err == nil {
		return path, nil
	}
	return "", errors.New("no fusermount3 found: install fuse3, or mount as root")
}

// permitsAllowOther reports whether a fuse.conf lets ordinary users mount with allow_other.
func permitsAllowOther(path string) bool {
	conf, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(conf)) {
		if strings.TrimSpace(line) == "user_allow_other" {
			return true
		}
	}
	return false
}

// unmountLazily unmounts the topmost mount at a path, like umount -l. If the helper argument is
// empty, it tries umount2(2) first, and falls back to fusermount3 on EPERM.
func unmountLazily(path, helper string) error {
	if helper == "" {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if !errors.Is(err, unix.EPERM) {
			return err
		}
		if helper, err = findHelper(); err != nil {
			return err
		}
	}

	var stderr bytes.Buffer
	cmd := exec.Command(helper, "-u", "-z", "-q", "--", path)
	cmd.Env = []string{"LC_ALL=C"}
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return helperError(helper, err, &stderr)
	}
	return nil
}
