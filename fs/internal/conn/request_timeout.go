package conn

import (
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// defaultSettingsDir contains the kernel's settings for all FUSE connections.
const defaultSettingsDir = "/proc/sys/fs/fuse"

// requestTimeouts holds the kernel's two FUSE timeout settings (Linux 6.16 and later), in seconds;
// 0 means none. The kernel aborts a connection if any request, even one that is waiting for a lock,
// gets no reply in time. The abort releases all of the mount's locks.
//
// The first setting is the default, which applies unless the daemon chooses a timeout in INIT. The
// second is the longest timeout that a daemon may choose. lockfs always chooses the longest one
// possible.
type requestTimeouts struct{ standard, maximum uint64 }

func readRequestTimeouts(dir string) requestTimeouts {
	read := func(name string) uint64 {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // does not exist on older kernels
		seconds, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
		return seconds
	}
	return requestTimeouts{read("default_request_timeout"), read("max_request_timeout")}
}

// longest returns the longest request timeout that the kernel's settings allow, in seconds, for use
// in the reply to INIT. It returns 0 if the kernel imposes no timeout.
func (t requestTimeouts) longest() uint16 {
	switch {
	case t.maximum > 0:
		return uint16(min(t.maximum, math.MaxUint16))
	case t.standard > 0:
		return math.MaxUint16
	}
	return 0
}

// setRequestTimeout tells the kernel to wait as long as possible for a reply before it aborts the
// connection. It writes that timeout into the body of the reply to INIT. It does nothing if the
// kernel lacks CAP_REQUEST_TIMEOUT.
func (h *handshake) setRequestTimeout(capabilities uint64, body []byte) {
	const field = 40 // offset of request_timeout in fuse_init_out
	if capabilities&fuse.CAP_REQUEST_TIMEOUT == 0 || len(body) < field+2 {
		return
	}
	seconds := readRequestTimeouts(h.settingsDir).longest()
	native.PutUint16(body[field:], seconds)
	h.requestTimeout = time.Duration(seconds) * time.Second
}

// timeoutRemedy is the command that disables request timeouts for future mounts.
const timeoutRemedy = "sysctl -w fs.fuse.default_request_timeout=0 fs.fuse.max_request_timeout=0"

// warnOfTimeout logs a warning if the kernel enforces a request timeout on this connection.
func (h *handshake) warnOfTimeout(log *slog.Logger, mountPoint string) {
	if h.requestTimeout > 0 {
		log.Warn("this kernel aborts the mount, which releases every lock held there, when a request waits for a lock for longer than the timeout; "+
			"to prevent this, run the command shown as remedy and restart lockfs",
			"mountpoint", mountPoint, "timeout", h.requestTimeout, "remedy", timeoutRemedy)
	}
}
