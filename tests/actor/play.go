package actor

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// playLine has the parts of a line of a play: actor, mark (& = ! or none), call and result.
var playLine = regexp.MustCompile(`^(\w+)([&=!]?)\s*(.*?)\s*=>\s*(.*)$`)

// Play runs the play in a file. Relative paths in the calls of the first actor begin at the first
// directory, those of the second at the second one, and so on, with the last one for all further
// actors.
func Play(t *testing.T, file string, dirs ...string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	actors := map[string]*Actor{}
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		m := playLine.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("%s:%d: want ACTOR CALL => RESULT", file, i+1)
		}
		name, mark, call, want := m[1], m[2], m[3], m[4]
		a := actors[name]
		if a == nil {
			a = Start(t, dirs[0])
			dirs = dirs[min(1, len(dirs)-1):]
			actors[name] = a
		}
		got := a.playStep(mark, call)
		if mark == "!" {
			delete(actors, name)
		}
		for name, other := range actors {
			got = strings.ReplaceAll(got, "pid="+strconv.Itoa(other.PID()), "pid="+name)
		}
		if got != want {
			t.Fatalf("%s:%d: %s\ngot  %s", file, i+1, line, got)
		}
	}
}

// playStep does what one line of a play says and returns the result.
func (a *Actor) playStep(mark, call string) string {
	a.t.Helper()
	switch mark {
	case "&":
		a.StartCall(call)
		if result, waiting := a.IsWaiting(); !waiting {
			return result
		}
		return "waits"
	case "=":
		return a.WaitResult()
	case "!":
		a.Kill()
		return "ok"
	}
	return a.Call(call)
}
