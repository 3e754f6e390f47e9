package conn

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// writeSettings creates a temporary directory with fake versions of the kernel's
// default_request_timeout and max_request_timeout files. If a value is empty, the corresponding
// file is not created.
func writeSettings(t *testing.T, standard, longest string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, value := range map[string]string{"default_request_timeout": standard, "max_request_timeout": longest} {
		if value == "" {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(value+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestRequestsLongestAllowedTimeout checks that the mount asks for the longest timeout that the
// kernel's settings allow, and asks for no timeout if the kernel does not impose one.
func TestRequestsLongestAllowedTimeout(t *testing.T) {
	for _, c := range []struct {
		standard, longest string
		want              uint16
	}{{"", "", 0}, {"0", "0", 0}, {"60", "0", 65535}, {"0", "120", 120}, {"60", "120", 120}, {"200", "120", 120}} {
		if got := readRequestTimeouts(writeSettings(t, c.standard, c.longest)).longest(); got != c.want {
			t.Errorf("default %q, max %q: %d s, want %d", c.standard, c.longest, got, c.want)
		}
	}
}

// TestHandshakeSetsTheRequestTimeout covers kernels with and without request timeouts, whichever
// kernel it runs on.
func TestHandshakeSetsTheRequestTimeout(t *testing.T) {
	for capabilities, want := range map[uint64]uint16{fuse.CAP_REQUEST_TIMEOUT: 120, 0: 0} {
		reply := make([]byte, outHeaderSize+int(unsafe.Sizeof(fuse.InitOut{})))
		body := (*fuse.InitOut)(unsafe.Pointer(&reply[outHeaderSize]))
		body.Flags2 = uint32(capabilities >> 32)
		h := handshake{settingsDir: writeSettings(t, "60", "120")}
		h.complete(reply)
		if body.RequestTimeout != want {
			t.Errorf("capabilities %#x: the reply asks for %d s, want %d", capabilities, body.RequestTimeout, want)
		}

		var log strings.Builder
		h.warnOfTimeout(slog.New(slog.NewTextHandler(&log, nil)), "/locks")
		hasWarning := strings.Contains(log.String(), "timeout=2m0s") && strings.Contains(log.String(), timeoutRemedy)
		if wantWarning := want > 0; hasWarning != wantWarning {
			t.Errorf("capabilities %#x: log = %q; want a warning: %t", capabilities, &log, wantWarning)
		}
	}
}

// TestRequestTimeout covers kernels that abort the connection when a lock request waits too long.
// The user must be warned in advance, and Serve's error must explain the abort. On a kernel without
// request timeouts, the same settings must cause no warning.
func TestRequestTimeout(t *testing.T) {
	var log strings.Builder
	m := serveTest(t, func(_ *testFS, o *Options) {
		o.settingsDir = writeSettings(t, "1", "1")
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	if m.loop.handshake.capabilities.Load()&fuse.CAP_REQUEST_TIMEOUT == 0 {
		// The setting and the capability were added together. Without this check, a daemon that
		// fails to ask for the capability would make every kernel look old.
		if _, err := os.Stat(filepath.Join(defaultSettingsDir, "max_request_timeout")); err == nil {
			t.Fatal("this kernel has request timeouts, but the mount did not negotiate them")
		}
		if strings.Contains(log.String(), timeoutRemedy) {
			t.Errorf("log = %s, want no warning on a kernel without request timeouts", log.String())
		}
		return
	}
	if !strings.Contains(log.String(), "timeout=1s") || !strings.Contains(log.String(), "max_request_timeout=0") {
		t.Errorf("log = %s, want a warning with the timeout and the remedy", log.String())
	}
	m.end = ErrAborted
	for _, c := range m.parkOpens(1) {
		if out, err := c.wait(); err == nil {
			t.Errorf("the open succeeded despite the request timeout: %s", out)
		}
	}
	m.awaitEnd()
	if !strings.Contains(m.loop.role.err.Error(), "1s") {
		t.Errorf("Serve's error = %v, want it to mention the 1s timeout", m.loop.role.err)
	}
}
