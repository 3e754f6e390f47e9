// Package join runs the commands from the manual's pages about clusters and the cluster secret. It
// simulates the machines with namespaces. Scripts stand in for ssh, sudo and systemd;
// `make test-systemd` uses the real systemd.
package join

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// scriptTime is the timeout after which a hung script is killed.
const scriptTime = 10 * time.Minute

// TestScripts runs each script in testdata in its own namespaces, after sourcing machines.bash.
func TestScripts(t *testing.T) {
	fixture.NeedRoot(t) // the machines have several users
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "ip")
	scripts, err := filepath.Glob("testdata/*.sh")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("scripts %v, %v", scripts, err)
	}
	for _, script := range scripts {
		t.Run(strings.TrimSuffix(filepath.Base(script), ".sh"), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), scriptTime)
			defer cancel()
			cmd := exec.CommandContext(ctx, "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc",
				"bash", "-c", `script=$PWD/$0; . testdata/machines.bash; . "$script"`, script)
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "program=" + harness.Binary(), "dir=" + t.TempDir()}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("the script failed: %v\n%s", err, out)
			} else {
				t.Logf("%s", out)
			}
		})
	}
}
