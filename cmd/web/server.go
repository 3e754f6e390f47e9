package web

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Limits for requests.
const (
	maxConnections = 256
	maxRequests    = 256 // concurrent requests, other than health checks
	maxHeader      = 16 << 10
	maxGatherings  = 4 // concurrent requests for metrics
	headerTimeout  = 5 * time.Second
	writeTimeout   = 20 * time.Second
	idleTimeout    = time.Minute
	closeTimeout   = time.Second // grace period for requests in flight at Close
)

// A Daemon supplies the server's responses. Its methods are called concurrently, at any time from
// the daemon's startup to its shutdown.
type Daemon interface {
	// Healthy returns nil if all of the daemon's components respond. It takes no lock. Its error,
	// like Ready's, is visible to anyone who can connect.
	Healthy() error
	// Ready returns nil if the host can grant locks, and otherwise the reason why it cannot.
	Ready() error
	// Warning describes a problem that does not affect readiness, or returns "".
	Warning() string
	// Page returns the contents of the status page. The names parameter says whether to include
	// file and process names. If filter is not empty, only paths that contain it are shown.
	Page(names bool, filter string) *Page
}

// A Server is a daemon's HTTP server.
type Server struct {
	http        http.Server
	serveResult chan error
	page        pageCache
}

// Serve starts an HTTP server on l and returns immediately. The server runs until Close is called.
// It gathers the data for /metrics from the figures parameter.
func Serve(l net.Listener, d Daemon, figures prometheus.Gatherer, log *slog.Logger) *Server {
	names := isLoopback(l.Addr())
	s := &Server{serveResult: make(chan error, 1), page: pageCache{build: func(filter string) *Page { return d.Page(names, filter) }}}

	paths := http.NewServeMux()
	paths.Handle("GET /metrics", promhttp.HandlerFor(figures, promhttp.HandlerOpts{MaxRequestsInFlight: maxGatherings}))
	paths.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { writeCheck(w, d.Healthy(), "") })
	paths.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { writeCheck(w, d.Ready(), d.Warning()) })
	paths.HandleFunc("GET /{$}", s.page.serveHTML)
	paths.HandleFunc("GET /status.json", s.page.serveJSON)
	paths.HandleFunc("GET /page.css", serveAsset("page.css", "text/css; charset=utf-8"))
	paths.HandleFunc("GET /icon.svg", serveAsset("icon.svg", "image/svg+xml"))
	for _, script := range []string{"page.js", "elements.js", "graph.js"} {
		paths.HandleFunc("GET /"+script, serveAsset(script, "text/javascript; charset=utf-8"))
	}

	s.http = http.Server{
		Handler: checkRequests(limitRequests(paths), names), ConnState: new(connectionLimit).noteState,
		MaxHeaderBytes: maxHeader, ReadHeaderTimeout: headerTimeout, ReadTimeout: headerTimeout,
		WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	go func() { s.serveResult <- s.http.Serve(l) }()
	return s
}

// Close shuts the server down, waiting up to closeTimeout for requests in flight.
func (s *Server) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := s.http.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = s.http.Close()
	}
	if serving := <-s.serveResult; !errors.Is(serving, http.ErrServerClosed) {
		err = errors.Join(err, serving)
	}
	return err
}

// writeCheck writes the response to a health check: "ok" followed by any warning, or the error with
// status 503.
func writeCheck(w http.ResponseWriter, err error, warning string) {
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintln(w, err)
		return
	}
	fmt.Fprintln(w, "ok")
	if warning != "" {
		fmt.Fprintln(w, "warning:", warning)
	}
}

// checkRequests is middleware that sets the security headers and rejects requests with a body.
//
// If the status page shows file names, checkRequests also requires the Host header to be an IP
// address or localhost. Without this check, a malicious web site could read those names through a
// local browser, by pointing its own domain at the loopback address (DNS rebinding).
func checkRequests(next http.Handler, names bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Type", "text/plain; charset=utf-8")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; form-action 'self'; "+
			"img-src 'self'; base-uri 'none'; frame-ancestors 'none'")
		h.Set("Cache-Control", "no-store")
		switch {
		case names && !isAddressOrLocalhost(r.Host):
			http.Error(w, "use an IP address or localhost as the host name", http.StatusMisdirectedRequest)
		case r.ContentLength != 0:
			http.Error(w, "a request must have no body", http.StatusRequestEntityTooLarge)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isAddressOrLocalhost reports whether the Host header of a request is an IP address or localhost.
func isAddressOrLocalhost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return host == "localhost" || net.ParseIP(host) != nil
}

// isLoopback reports whether only this machine can connect to an address.
func isLoopback(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
