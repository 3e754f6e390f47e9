package released

import (
	"os/exec"
	"strings"
	"testing"
)

// TestReleasedVersionsBuild checks that the tested releases and the deliberately faulty binary build
// and run. It also warms the build cache: make test-all runs it early, so that the compiler does not
// compete for CPU with the timing-sensitive tests that use these binaries.
func TestReleasedVersionsBuild(t *testing.T) {
	builds := map[string]func(testing.TB) string{"faulty": BuildFaulty}
	builds[V06.Name] = V06.BuildProgram // the last release without the alias option create
	builds[V07.Name] = V07.BuildProgram // the last release without the alias option held
	builds[V09.Name] = V09.BuildProgram // the last release without tasks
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
