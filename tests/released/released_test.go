package released

import (
	"os/exec"
	"strings"
	"testing"
)

// TestProgramsBuild also fills the cache of the go command. make test runs it first, so that no
// compiler runs beside the tests that use these programs in real time.
func TestProgramsBuild(t *testing.T) {
	builds := map[string]func(testing.TB) string{"faulty": BuildFaulty}
	for _, v := range Tested {
		builds[v.Name] = v.BuildProgram
	}
	for name, build := range builds {
		t.Run(name, func(t *testing.T) {
			if out, err := exec.Command(build(t), "--help").CombinedOutput(); err != nil || !strings.Contains(string(out), "mount") {
				t.Errorf("lockfs --help: %v\n%s", err, out)
			}
		})
	}
}
