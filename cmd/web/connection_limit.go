package web

import (
	"net"
	"net/http"
	"slices"
	"sync"
)

// A connectionLimit keeps a server at maxConnections by closing the connection that has made no
// progress for the longest time. If new connections had to wait instead, a client that leaks its
// own would fail the liveness probe, and so get a healthy daemon killed.
//
// It does not matter what the connection is doing. A client can stall before a request, within one,
// or while it is sent the response. The zero value is ready to use.
type connectionLimit struct {
	mu   sync.Mutex
	open []net.Conn // in the order in which they were accepted, or last began or ended a request
}

// noteState is the server's ConnState hook.
func (l *connectionLimit) noteState(c net.Conn, state http.ConnState) {
	if stalest := l.update(c, state); stalest != nil {
		_ = stalest.Close() // its client may have closed it first
	}
}

// update records a connection's new state, and returns the one that has to make room, if any.
func (l *connectionLimit) update(c net.Conn, state http.ConnState) (stalest net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if state != http.StateNew {
		i := slices.Index(l.open, c)
		if i < 0 { // it has been closed to make room
			return nil
		}
		l.open = slices.Delete(l.open, i, i+1)
	}
	if state == http.StateClosed || state == http.StateHijacked {
		return nil
	}

	if len(l.open) == maxConnections {
		stalest = l.open[0]
		l.open = slices.Delete(l.open, 0, 1)
	}
	l.open = append(l.open, c)
	return stalest
}

// limitRequests is middleware that refuses requests while maxRequests are being served. The limit on
// connections does not bound those, because a handler can outlive its connection. Health checks are
// exempt, since they never wait for other requests.
func limitRequests(next http.Handler) http.Handler {
	running := make(chan struct{}, maxRequests)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" || r.URL.Path == "/readyz" {
			next.ServeHTTP(w, r)
			return
		}
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "too many requests are in progress", http.StatusServiceUnavailable)
		}
	})
}
