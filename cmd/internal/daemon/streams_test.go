package daemon

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestFlushDeliversTheBacklogAndReportsDroppedLines(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		output := make(chan string)
		go func() {
			time.Sleep(flushTimeout / 2)
			text, _ := io.ReadAll(r)
			output <- string(text)
		}()

		const lines = 50
		s, log := newStreams(&settings.Options{LogFormat: "json"}, io.Discard, w)
		for range lines {
			log.Info("filler", "text", strings.Repeat("x", 100_000))
		}
		s.flush()
		_ = w.Close()

		text := <-output
		missing := lines - strings.Count(text, "filler")
		if !strings.HasSuffix(text, fmt.Sprintf("\"lines\":%d}\n", missing)) || s.stderr.Dropped() != uint64(missing) {
			t.Errorf("%d lines are missing, %d are counted, and the log ends with %q", missing, s.stderr.Dropped(), text[max(0, len(text)-200):])
		}
	})
}
