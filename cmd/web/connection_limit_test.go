package web

import (
	"bufio"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const healthRequest = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"

// slowPageDaemon is healthy, but builds no page until resume is closed.
type slowPageDaemon struct{ resume chan struct{} }

func (slowPageDaemon) Healthy() error  { return nil }
func (slowPageDaemon) Ready() error    { return nil }
func (slowPageDaemon) Warning() string { return "" }

func (d slowPageDaemon) Page(bool, string) *Page {
	<-d.resume
	return new(Page)
}

// untimedListener's connections ignore deadlines, so that only the limit can make room.
type untimedListener struct{ net.Listener }

func (l untimedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return &untimedConn{c}, err
}

type untimedConn struct{ net.Conn }

func (*untimedConn) SetWriteDeadline(time.Time) error { return nil }

// SetReadDeadline obeys only the deadline in the distant past with which net/http aborts a read, and
// its removal.
func (c *untimedConn) SetReadDeadline(deadline time.Time) error {
	if deadline.After(time.Unix(1, 0)) {
		deadline = time.Time{}
	}
	return c.Conn.SetReadDeadline(deadline)
}

// startUntimedServer returns a function that connects to a new server, and sends some text.
func startUntimedServer(t *testing.T) (connect func(text string) net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d := slowPageDaemon{resume: make(chan struct{})}
	server := Serve(untimedListener{l}, d, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	t.Cleanup(func() {
		close(d.resume)
		_ = server.Close() // it may find connections that are closed already
	})

	deadline := time.Now().Add(time.Minute)
	return func(text string) net.Conn {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		err = c.SetDeadline(deadline)
		if _, writeErr := io.WriteString(c, text); err != nil || writeErr != nil {
			t.Fatal(err, writeErr)
		}
		return c
	}
}

func mustReadOK(t *testing.T, c net.Conn) {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("/healthz: %v", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("/healthz: status = %s, want 200", response.Status)
	}
}

func TestStalledConnectionsMakeRoomForAHealthCheck(t *testing.T) {
	for name, text := range map[string]string{
		"no request":        "",
		"unfinished header": "GET /healthz HTTP/1.1\r\nHo",
		"missing body":      "GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n",
		"kept alive":        healthRequest,
		"waiting for page":  "GET /status.json HTTP/1.1\r\nHost: localhost\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			connect := startUntimedServer(t)
			for range maxConnections + 10 {
				connect(text)
			}
			mustReadOK(t, connect(healthRequest))
		})
	}
}

func TestConnectionInUseOutlastsIdleOnes(t *testing.T) {
	connect := startUntimedServer(t)
	busy := connect("")
	firstIdle := connect("")
	for range maxConnections + 10 {
		if _, err := io.WriteString(busy, healthRequest); err != nil {
			t.Fatal(err)
		}
		mustReadOK(t, busy)
		mustReadOK(t, connect(healthRequest))
	}
	if _, err := io.ReadAll(firstIdle); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the oldest of more than %d idle connections is still open", maxConnections)
	}
}

func TestRequestsThatOutliveTheirConnectionsAreLimited(t *testing.T) {
	started, resume := make(chan struct{}), make(chan struct{})
	defer close(resume)
	handler := limitRequests(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			started <- struct{}{}
			<-resume
		}
	}))
	statusOf := func(path string) int {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Code
	}
	for range maxRequests {
		go statusOf("/slow")
		<-started
	}
	for path, want := range map[string]int{"/": 503, "/healthz": 200, "/readyz": 200} {
		if got := statusOf(path); got != want {
			t.Errorf("status of %s = %d, want %d", path, got, want)
		}
	}
}
