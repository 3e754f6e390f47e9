package control

import (
	"os"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Deadlock is one entry of .lockfs/deadlocks.
type Deadlock struct {
	Fields Fields `json:"deadlock"`
	// Waits lists the waits in the cycle, starting with the victim's. Each wait is blocked by the
	// process of the next one, and the last wait is blocked by the victim.
	Waits []Fields `json:"waits"`
}

// Deadlocks returns the entries of .lockfs/deadlocks, oldest first.
func (m Mount) Deadlocks(op string) ([]Deadlock, error) {
	text, err := os.ReadFile(m.ControlPath("deadlocks"))
	if err != nil {
		return nil, exit.Of(op, m.Point, err)
	}
	list := []Deadlock{} // not nil, so that it encodes as [] in JSON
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
