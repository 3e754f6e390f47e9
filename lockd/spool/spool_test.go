package spool

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A destination calls wait before it accepts each write.
type destination struct {
	wait func()
	text strings.Builder
}

func (d *destination) Write(p []byte) (int, error) {
	d.wait()
	return d.text.Write(p)
}

func TestStuckDestinationLosesOnlyWhatIsReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		to := &destination{wait: func() { <-resume }}
		w := &Writer{To: to}
		w.OnDrained = func(dropped uint64) { fmt.Fprintln(w, "dropped", dropped) }

		began := time.Now()
		fmt.Fprintln(w, "first")
		synctest.Wait()
		quarter := strings.Repeat("x", maxBytes/4)
		for i := range 7 {
			fmt.Fprintln(w, i, quarter)
		}
		w.Flush(time.Second)
		w.Flush(time.Second)
		if waited := time.Since(began); waited != time.Second || w.Dropped() != 3 {
			t.Errorf("waited %v and dropped %d lines, want 1s and 3", waited, w.Dropped())
		}

		close(resume)
		w.Flush(time.Hour)
		fmt.Fprintln(w, "last")
		w.Flush(time.Hour)
		got := strings.ReplaceAll(to.text.String(), " "+quarter, "")
		if want := "first\n0\n1\n2\n3\ndropped 3\nlast\n"; got != want {
			t.Errorf("output = %.100q, want %q", got, want)
		}
	})
}

func TestWritersWaitOnlyWithinTheirBudget(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		to := &destination{wait: func() { time.Sleep(3 * time.Millisecond) }}
		w := &Writer{To: to, WaitPerSecond: 10 * time.Millisecond}
		for range 2 {
			began := time.Now()
			fmt.Fprintln(w, "first")
			if !strings.HasSuffix(to.text.String(), "first\n") {
				t.Error("Write returned before a healthy destination had the line")
			}
			for range 100 {
				fmt.Fprintln(w, "more")
			}
			if waited := time.Since(began); waited != w.WaitPerSecond {
				t.Errorf("waited %v, want %v", waited, w.WaitPerSecond)
			}
			faketime.Sleep(time.Second)
		}
	})
}
