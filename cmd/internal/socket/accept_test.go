package socket

import (
	"errors"
	"net"
	"testing"
	"time"
)

// Accept must keep retrying after errors until the listener is closed. The test causes errors with
// an expired deadline, because provoking a real one such as EMFILE would affect the whole process.
func TestAcceptRetriesUntilClosed(t *testing.T) {
	l, err := Listen(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if err := l.listener.SetDeadline(time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(acceptRetryDelay, func() { _ = l.Close() })
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept = %v, want net.ErrClosed", err)
	}
}
