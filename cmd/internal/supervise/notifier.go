package supervise

import (
	"errors"
	"os"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A notifier runs in the reaper, and passes the notifications of the command's processes on to the
// service manager:
//
//	the command ─┐                ┌─► link ─► supervisor ─┐
//	             ├─► socket ─► reaper                     ├─► service manager
//	its helpers ─┘                └───────────────────────┘
//
// The manager decides by the sender. The supervisor is its main process, and the reaper is just
// another process of the unit, so the unit's NotifyAccess= applies as it would without us. Messages
// are passed on one at a time, which keeps the order that BARRIER=1 relies on.
//
// MAINPID= is never passed on, because the supervisor must go on receiving the service's signals.
type notifier struct {
	manager manager
	link    int // the reaper's end of the socket from startNotifyLink

	mu     sync.Mutex // held from taking a message until it has been passed on
	socket int
}

// noLink is the Job.notifyLink of a command whose notifications go directly to the manager, if any.
const noLink = 0

// startNotifyLink lets a reaper send notifications in the name of this process. It returns the
// descriptor for the reaper to inherit, which the caller must close, or noLink if no manager listens.
func startNotifyLink() (link int, err error) {
	manager, isListening := findManager()
	if !isListening {
		return noLink, nil
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return noLink, err
	}
	go serveNotifyLink(ends[0], manager)
	_, _ = unix.FcntlInt(uintptr(ends[1]), unix.F_SETFD, 0) // cannot fail for an open descriptor
	return ends[1], nil
}

// serveNotifyLink passes on and acknowledges each message, until the reaper has exited.
func serveNotifyLink(link int, manager manager) {
	defer unix.Close(link)
	for {
		n, err := receiveNotification(link)
		if err != nil || (n.text == "" && n.files == nil) {
			return
		}
		manager.send(n)
		n.close()
		_ = notification{text: "done"}.sendTo(link, nil) // if the reaper has exited, so does this loop
	}
}

// newNotifier creates the socket, and names it in this process's environment.
func newNotifier(link int) (*notifier, error) {
	manager, _ := findManager() // the supervisor has found it
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	// The kernel picks an abstract name, which needs no writable directory and leaves nothing behind.
	if err := errors.Join(unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PASSCRED, 1), unix.Bind(socket, &unix.SockaddrUnix{})); err != nil {
		return nil, err
	}
	address, err := unix.Getsockname(socket)
	if err != nil {
		return nil, err
	}

	return &notifier{manager: manager, link: link, socket: socket}, errors.Join(
		os.Setenv(notifyVariable, address.(*unix.SockaddrUnix).Name),
		// As root, systemd-notify(1) speaks in the name of its parent, unless that is the manager.
		os.Setenv("MANAGERPID", strconv.Itoa(os.Getpid())),
		os.Unsetenv("MANAGERPIDFDID"),
	)
}

// serve passes on notifications for as long as this process lives.
func (n *notifier) serve(main *mainProcess) {
	for {
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(n.socket), Events: unix.POLLIN}}, -1) // fails only if interrupted
		n.passOnNext(main)
	}
}

// flush passes on the notifications that are waiting. A process's last words must be handled before
// its exit is, because they may store its descriptors or name its successor.
func (n *notifier) flush(main *mainProcess) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n.passOnNext(main) {
		}
	}()
	select {
	case <-done:
	case <-time.After(notifyTimeout): // the supervisor is stopped, or the messages never end
	}
}

// passOnNext handles one notification. It returns false if none is waiting.
func (n *notifier) passOnNext(main *mainProcess) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	sender, err := n.peekSender()
	if err != nil {
		return false
	}
	isMain := sender == main.currentPID()
	if !isMain && !isDescendant(sender) {
		// Anybody can write to the socket. read(2) discards a message's descriptors, whereas closing
		// them could block on a file system of the sender's.
		_, _ = unix.Read(n.socket, make([]byte, 1))
		return true
	}

	received, err := receiveNotification(n.socket)
	if err != nil {
		return false
	}
	defer received.close()
	message, successor := received.cutMainPID()
	namesSuccessor := successor != 0 && successor != main.currentPID()
	if namesSuccessor && (isMain || unitAcceptsHelpers()) {
		main.handOver(successor)
	}

	switch {
	case message.text == "":
	case isMain:
		n.sendAsSupervisor(message)
	default:
		n.manager.send(message)
	}
	return true
}

// peekSender returns the process that has sent the next message, or 0 if that is not visible to us.
func (n *notifier) peekSender() (pid int, err error) {
	control := make([]byte, unix.CmsgSpace(unix.SizeofUcred)) // no room for descriptors
	_, size, _, _, err := unix.Recvmsg(n.socket, make([]byte, 1), control, unix.MSG_PEEK)
	if err != nil {
		return 0, err
	}
	parts, _ := unix.ParseSocketControlMessage(control[:size]) // the kernel has built them
	for _, part := range parts {
		if credentials, err := unix.ParseUnixCredentials(&part); err == nil {
			pid = int(credentials.Pid)
		}
	}
	return pid, nil
}

// sendAsSupervisor returns once the supervisor has sent the message, or has died.
func (n *notifier) sendAsSupervisor(message notification) {
	if message.sendTo(n.link, nil) == nil {
		_, _ = receiveNotification(n.link)
	}
}
