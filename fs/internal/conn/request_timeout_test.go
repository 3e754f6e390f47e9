package conn

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

// TestRequestTimeout covers kernels that abort the connection when a lock request waits too long.
// The user must be warned in advance, and Serve's error must explain the abort.
func TestRequestTimeout(t *testing.T) {
	var log strings.Builder
	m := serveTest(t, func(_ *testFS, o *Options) {
		o.settingsDir = writeSettings(t, "1", "1")
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	if m.loop.handshake.capabilities.Load()&fuse.CAP_REQUEST_TIMEOUT == 0 {
		return // kernels before Linux 6.16 have no request timeout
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
