package victims

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// hangTimeout exists only to detect hangs.
const hangTimeout = 2 * time.Minute

// child is a real process that runs interpreter.py.
type child struct {
	pid     int
	pidfd   int
	conn    net.Conn
	answers *bufio.Reader
}

// acceptChild waits for a new process to connect.
func acceptChild(listener *net.UnixListener) (*child, error) {
	if err := listener.SetDeadline(time.Now().Add(hangTimeout)); err != nil {
		return nil, err
	}
	conn, err := listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &child{conn: conn, answers: bufio.NewReader(conn)}
	greeting, err := c.receive()
	if err != nil {
		return nil, err
	}
	if c.pid, err = strconv.Atoi(greeting); err != nil {
		return nil, err
	}
	c.pidfd, err = unix.PidfdOpen(c.pid, 0)
	return c, err
}

func (c *child) send(command string) error {
	_, err := fmt.Fprintln(c.conn, command)
	return err
}

func (c *child) receive() (string, error) {
	if err := c.conn.SetReadDeadline(time.Now().Add(hangTimeout)); err != nil {
		return "", err
	}
	line, err := c.answers.ReadString('\n')
	return strings.TrimSpace(line), err
}

func (c *child) receiveOK() error {
	answer, err := c.receive()
	if err == nil && answer != "ok" {
		return errors.New(answer)
	}
	return err
}

// call has the process make a call, and returns an error unless that succeeds.
func (c *child) call(command string) error {
	if err := c.send(command); err != nil {
		return err
	}
	return c.receiveOK()
}

// waitForExit returns once the process has closed its files, and its children have a new parent.
func (c *child) waitForExit() error {
	for {
		descriptors := []unix.PollFd{{Fd: int32(c.pidfd), Events: unix.POLLIN}}
		ready, err := unix.Poll(descriptors, int(hangTimeout.Milliseconds()))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err == nil && ready == 0 {
			return fmt.Errorf("process %d does not exit", c.pid)
		}
		return err
	}
}

func (c *child) kill() {
	_ = unix.PidfdSendSignal(c.pidfd, unix.SIGKILL, nil, 0) // it may have exited
	_ = unix.Close(c.pidfd)
	_ = c.conn.Close()
}
