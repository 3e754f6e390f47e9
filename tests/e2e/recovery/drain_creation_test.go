package recovery

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
)

func TestRequestThatADrainRefusesCreatesNoFile(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--drain", hour)
	d.Start()
	shell, a := d.Shell(t), actor.Start(t, d.LockMount)
	shell.MustRun("mkdir $M/web; exec 9<>$M/keeps-the-drain-going 8<$M/web@events")
	d.Terminate()
	shell.WaitUntil("grep -qx state=draining $M/.lockfs/status")

	a.MustReturn("ENOLCK", "open f rdwr,creat web/plain")
	a.MustReturn("ENOLCK", "open f rdonly web/alias@ex,create")
	a.MustReturn("ENOLCK", "open f rdonly web/async@ex,create,async")
	a.MustReturn("ok", "open f rdonly web/background@ex,create,async,background")
	a.MustReturn("[err hup]", "poll f err -1")
	shell.MustExit(65, "$BIN run $M/web/run true")
	shell.MustExit(1, "touch $M/web/touched")

	// An open that requests no lock still creates its file.
	if event := shell.MustRun("touch $P/web/unlocked; head -n 1 <&8"); !strings.HasSuffix(strings.TrimSpace(event), "path=/web/unlocked") {
		t.Errorf("the first event is %q", event)
	}
}
