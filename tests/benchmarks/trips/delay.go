package trips

import (
	"io"
	"slices"
	"sync"
	"time"
)

// A Line delays each byte between two connections by the same time, however many are under way.
type Line struct {
	Delay time.Duration       // in one direction
	Sleep func(time.Duration) // as time.Sleep, also for a time that has passed
}

// Connect passes the bytes of each connection to the other. It returns when one of them has ended,
// and closes both.
func (l Line) Connect(a, b io.ReadWriteCloser) {
	var both sync.WaitGroup
	both.Go(func() { l.pass(a, b) })
	both.Go(func() { l.pass(b, a) })
	both.Wait()
}

// segment has the bytes of one read.
type segment struct {
	data []byte
	due  time.Time
}

// window is the most segments under way in one direction.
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
	_ = to.Close() // that ends the other direction
}
