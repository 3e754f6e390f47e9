// Package systemd talks to the service manager: it reports the state of the daemon, and stops and
// starts the units that need a mount of the daemon.
package systemd

import (
	"net"
	"os"
	"strings"
)

// IsListening reports whether a service manager listens for the state of this process.
func IsListening() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// Notify reports the state of this process to the service manager, as sd_notify(3) does. state is
// one or more lines such as READY=1. It does nothing if no manager listens.
func Notify(state string) error {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return nil
	}
	if strings.HasPrefix(name, "@") {
		name = "\x00" + name[1:] // abstract socket
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write([]byte(state))
	return err
}
