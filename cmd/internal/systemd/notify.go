// Package systemd talks to the service manager. It reports the daemon's state, and stops and
// restarts the units that depend on the daemon's mounts.
package systemd

import (
	"net"
	"os"
	"strings"
)

// IsListening reports whether a service manager is listening for notifications from this process.
func IsListening() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// Notify sends a notification to the service manager, like sd_notify(3). state consists of one or
// more lines such as READY=1. Notify does nothing if no manager is listening.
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
