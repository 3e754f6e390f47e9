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
	builds := map[string]func(testing.TB) string{"faulty": BuildFaulty, Last.Name: Last.BuildProgram, TooOld.Name: TooOld.BuildProgram}
	for name, build := range builds {
		t.Run(name, func(t *testing.T) {
			if out, err := exec.Command(build(t), "--help").CombinedOutput(); err != nil || !strings.Contains(string(out), "mount") {
				t.Errorf("lockfs --help: %v\n%s", err, out)
			}
		})
	}
}
