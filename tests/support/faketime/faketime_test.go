package faketime

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// TestGoroutinesCanFireTimersConcurrently checks that faketime.Test avoids the race detector crash
// that the package comment describes. The same code crashes under synctest.Test.
func TestGoroutinesCanFireTimersConcurrently(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	Test(t, func(*testing.T) {
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 20000 {
					<-time.After(0) // already due, so the receiving goroutine fires it
				}
			})
		}
		wg.Wait()
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("GOMAXPROCS after the test = %d, want %d", after, before)
	}
}
