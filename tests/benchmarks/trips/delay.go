package trips

import (
	"io"
	"slices"
	"sync"
	"time"
)

// A Line simulates network latency between two connections. It delays every byte by the same time,
// no matter how many are in flight.
type Line struct {
	Delay time.Duration       // one-way delay
	Sleep func(time.Duration) // like time.Sleep; must accept negative durations
}

// Connect forwards data between a and b in both directions. When either connection is closed, it
// closes the other and returns.
func (l Line) Connect(a, b io.ReadWriteCloser) {
	var both sync.WaitGroup
	both.Go(func() { l.pass(a, b) })
	both.Go(func() { l.pass(b, a) })
	both.Wait()
}

// segment holds the data from one read, and the time when it is due for delivery.
type segment struct {
	data []byte
	due  time.Time
}

// window is the maximum number of segments in flight in one direction.
const window = 1024

func (l Line) pass(from io.Reader, to io.WriteCloser) {
	segments := make(chan segment, window)
	go func() {
		defer close(segments)
		for buf := make([]byte, 32<<10); ; {
			n, err := from.Read(buf)
			if n > 0 {
				segments <- segment{slices.Clone(buf[:n]), time.Now().Add(l.Delay)}
			}
			if err != nil {
				return
			}
		}
	}()

	for s := range segments {
		l.Sleep(time.Until(s.due))
		_, _ = to.Write(s.data) // the other direction notices a broken connection
	}
	_ = to.Close() // this also stops the other direction
}
