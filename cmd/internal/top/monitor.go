package top

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A monitor periodically reads and displays the locks at or below one path.
type monitor struct {
	mount     control.Mount
	path      string // path in the tree
	givenPath string // path on the command line
	selection
}

func newMonitor(args []string, s selection) (*monitor, error) {
	w := &monitor{selection: s}
	if len(args) > 0 {
		w.givenPath = args[0]
	}
	var err error
	w.mount, w.path, err = control.FindKey("top", w.givenPath)
	if err != nil {
		return nil, err
	}
	if _, err := w.mount.IsDir(w.path); err != nil {
		return nil, w.mount.LookupError("top", w.givenPath, w.path, err)
	}
	return w, nil
}

func (w *monitor) readSample() (sample, error) {
	r, err := readLocks(w.mount, w.path)
	if err != nil {
		return r, w.mount.LookupError("top", w.mount.Point, w.path, err)
	}
	return r, nil
}

// period is the normal refresh interval.
const period = time.Second

// pauseAfter returns how long to wait after a refresh that took the given time. It stretches the
// interval so that at most a quarter of the time is spent reading locks.
func pauseAfter(took time.Duration) time.Duration { return max(period-took, 3*took) }

// printRounds prints the given number of tables or JSON objects, or runs forever if rounds is 0.
// It fails in the end if one of them may have been out of date.
func (w *monitor) printRounds(to io.Writer, rounds int, asJSON bool) error {
	var stale error
	for n := 1; ; n++ {
		r, err := w.readSample()
		if err != nil {
			return err
		}
		if r.staleReason != "" {
			stale = &exit.Error{Op: "top", What: r.staleReason + "; showing the last known locks", Code: exit.Lost}
		}

		rows := w.apply(r.rows)
		if asJSON {
			err = output.JSON(to, r.toJSON(rows))
		} else {
			text := r.summary() + "\n" + strings.Join(table(rows, r.time, 0), "\n") + "\n"
			if n != rounds {
				text += "\n"
			}
			_, err = fmt.Fprint(to, text)
		}

		if err != nil || n == rounds {
			return cmp.Or(err, stale)
		}
		time.Sleep(pauseAfter(r.readTime))
	}
}
