package apps

import (
	"os"
	"os/exec"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestPythonTasks(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	harness.Start(t, "lock").MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/test_tasks.py")
}

func TestSublocksInFastAPI(t *testing.T) {
	t.Parallel()
	const interpreter = "/usr/bin/python3" // the one for which apt installs these modules
	if err := exec.Command(interpreter, "-c", "import fastapi, uvicorn").Run(); err != nil {
		t.Skip("needs python3-fastapi and python3-uvicorn")
	}
	harness.Start(t, "lock").MustRunScript(t, "PYTHONPATH="+top+"/fs/python "+interpreter+" -B "+top+"/tests/e2e/apps/python/fastapi_tenant.py")
}

func TestSublocksInANodeJobQueue(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	queue := top + "/build/tools/job-queue/node_modules/p-queue/dist/index.js"
	if _, err := os.Stat(queue); err != nil {
		t.Skip("needs p-queue, which make test-all installs")
	}
	harness.Start(t, "lock").MustRunScript(t, "node "+top+"/tests/e2e/apps/node/job-queue.mjs "+queue)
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
