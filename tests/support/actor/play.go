package actor

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// playLine matches one line of an actor script. It captures the actor's name, an optional operator,
// the call and the expected result. The operators are:
//
//	&  start a call that should block
//	=  collect the result of that call
//	!  kill the actor
var playLine = regexp.MustCompile(`^(\w+)([&=!]?)\s*(.*?)\s*=>\s*(.*)$`)

// Play runs the actor script in file (see the package comment for the format). The first actor
// resolves relative paths against dirs[0], the second against dirs[1], and so on. Any remaining
// actors use the last directory.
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

// playStep executes one line of an actor script and returns its result.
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
