package supervise

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

const (
	notifyVariable = "NOTIFY_SOCKET"

	maxNotificationSize  = 4096 // systemd drops longer ones too
	maxNotificationFiles = 253  // the kernel's limit for one message

	// notifyTimeout limits the wait for a service manager that does not read its socket.
	notifyTimeout = 10 * time.Second
)

// A notification is a message to the service manager; see sd_notify(3).
type notification struct {
	text  string // lines such as READY=1
	files []int
}

// receiveNotification takes the next message from a socket. The caller must close it. Its text is
// empty at the end of a connection, and if the message was too large.
func receiveNotification(socket int) (n notification, err error) {
	text := make([]byte, maxNotificationSize)
	control := make([]byte, unix.CmsgSpace(unix.SizeofUcred)+unix.CmsgSpace(4*maxNotificationFiles))
	var size, controlSize, flags int
	err = retryInterrupted(func() (err error) {
		size, controlSize, flags, _, err = unix.Recvmsg(socket, text, control, unix.MSG_CMSG_CLOEXEC)
		return err
	})
	if err != nil {
		return n, err
	}

	parts, _ := unix.ParseSocketControlMessage(control[:controlSize]) // the kernel has built them
	for _, part := range parts {
		if files, err := unix.ParseUnixRights(&part); err == nil {
			n.files = append(n.files, files...)
		}
	}
	if flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) == 0 {
		n.text = string(text[:size])
	}
	return n, nil
}

// sendTo sends n through a socket. The address is nil if that is connected.
func (n notification) sendTo(socket int, address unix.Sockaddr) error {
	var control []byte
	if len(n.files) > 0 {
		control = unix.UnixRights(n.files...)
	}
	return retryInterrupted(func() error {
		return unix.Sendmsg(socket, []byte(n.text), control, address, unix.MSG_NOSIGNAL)
	})
}

// cutMainPID removes the lines that name a new main process, and returns the rest and that process,
// or 0. The result shares its descriptors with n.
func (n notification) cutMainPID() (rest notification, pid int) {
	var lines []string
	hasPIDFD := false
	isNewline := func(c rune) bool { return c == '\n' || c == '\r' } // as for systemd
	for line := range strings.FieldsFuncSeq(n.text, isNewline) {
		switch name, value, _ := strings.Cut(line, "="); name {
		case "MAINPID":
			pid, _ = strconv.Atoi(value) // 0 for a bad number
		case "MAINPIDFD":
			hasPIDFD = true
		case "MAINPIDFDID":
		default:
			lines = append(lines, line)
		}
	}

	rest = notification{text: strings.Join(lines, "\n"), files: n.files}
	if hasPIDFD && len(n.files) == 1 {
		pid = pidOf(n.files[0])
		rest.files = nil
	}
	return rest, max(pid, 0)
}

// pidOf returns the process of a pidfd, or a number below 1 if it has none.
func pidOf(pidfd int) int {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", pidfd))
	field, _ := process.FindField(info, "Pid:")
	pid, _ := strconv.Atoi(strings.TrimSpace(string(field)))
	return pid
}

func (n notification) close() {
	for _, fd := range n.files {
		unix.Close(fd)
	}
}

// A manager is the address of the service manager's socket: a path, or an abstract name after "@".
type manager string

// findManager returns false if no manager listens, or if it does so outside this machine. In that
// case it cannot tell our processes apart.
func findManager() (_ manager, isListening bool) {
	address := os.Getenv(notifyVariable)
	return manager(address), strings.HasPrefix(address, "/") || strings.HasPrefix(address, "@")
}

// send sends a notification in the name of this process. Like most callers of sd_notify(3), it
// ignores errors, which the manager notices as a timeout.
func (m manager) send(n notification) {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(socket)
	timeout := unix.NsecToTimeval(int64(notifyTimeout))
	_ = unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &timeout)
	_ = n.sendTo(socket, &unix.SockaddrUnix{Name: string(m)})
}

func retryInterrupted(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
