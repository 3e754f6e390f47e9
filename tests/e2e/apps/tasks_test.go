package apps

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestPythonTasks(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	harness.Start(t, "lock").MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/test_tasks.py")
}

// TestTasksSurviveAReload reopens aliases through O_PATH descriptors, so that the new daemon gets no
// LOOKUP from which it could learn their tasks.
func TestTasksSurviveAReload(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	script := t.TempDir() + "/tasks.py"
	writeFile(t, script, `import os, sys, time
directory, marker = sys.argv[1:]
os.open(directory + "@ex,task=1", os.O_RDONLY)
own, other = (os.open(f"{directory}/a@ex,wait=0,task={task}", os.O_PATH) for task in (1, 2))
os.mkdir(marker)
while os.path.exists(marker):
    time.sleep(0.02)
try:
    os.open(f"/proc/self/fd/{other}", os.O_RDONLY)
    sys.exit("another task got the key")
except BlockingIOError:
    os.open(f"/proc/self/fd/{own}", os.O_RDONLY)
`)
	shell.MustRun("mkdir $M/d; touch $M/d/a; python3 " + script + " $M/d $T/held & pid=$!")
	shell.MustRun("until test -e $T/held; do sleep 0.02; done")
	d.TakeOver()
	shell.MustRun("rmdir $T/held; wait $pid")
}
