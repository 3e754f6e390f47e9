package control

import (
	"os"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Deadlock is one entry of .lockfs/deadlocks.
type Deadlock struct {
	Fields Fields `json:"deadlock"`
	// the victim's first; each wait is blocked by the process of the next one, the last by the
	// victim
	Waits []Fields `json:"waits"`
}

// Deadlocks reads .lockfs/deadlocks, the newest last.
func (m Mount) Deadlocks(op string) ([]Deadlock, error) {
	text, err := os.ReadFile(m.ControlPath("deadlocks"))
	if err != nil {
		return nil, exit.Of(op, m.Point, err)
	}
	list := []Deadlock{} // not nil: JSON shows it
	for line := range strings.Lines(string(text)) {
		switch kind, fields := ParseWords(line); {
		case kind == "deadlock":
			list = append(list, Deadlock{Fields: fields})
		case kind == "wait" && len(list) > 0:
			d := &list[len(list)-1]
			d.Waits = append(d.Waits, fields)
		}
	}
	return list, nil
}
