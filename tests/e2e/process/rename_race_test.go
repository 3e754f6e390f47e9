package process

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// claimJobs renames each job through two mounts, which have separate caches, like those of two
// hosts. It varies the delay between the calls, and meanwhile lets a reader wait for the new name.
const claimJobs = `
import os, sys, time
from concurrent.futures import ThreadPoolExecutor
rounds, *mounts = sys.argv[1:]

def claim(mount, job, delay):
    time.sleep(delay)
    try:
        os.rename(f"{mount}/job{job}", f"{mount}/taken{job}")
        return 1
    except FileNotFoundError:
        return 0

def use(path, call):
    while True:
        try:
            return call(path)
        except FileNotFoundError:
            pass

calls = [os.stat, os.listxattr, lambda path: open(path).close()]
with ThreadPoolExecutor(2) as pool:
    for job in range(int(rounds)):
        began = time.monotonic()
        os.mknod(f"{mounts[0]}/job{job}", 0o644)
        commit_time = time.monotonic() - began
        use(f"{mounts[1]}/job{job}", os.stat)
        first = pool.submit(claim, mounts[0], job, 0)
        if job % 3 == 0:
            use(f"{mounts[1]}/taken{job}", calls[job // 3 % len(calls)])
        second = claim(mounts[1], job, commit_time * (job % 16) / 12)
        assert first.result() + second == 1, f"job {job} does not have exactly one winner"
`

func TestOnlyOneRenameSucceedsInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	_, shell := startInNamespaces(t, []string{"lock", "posix"})
	shell().MustRun(fmt.Sprintf("python3 -SIc '%s' %d $M $P", claimJobs, harness.Rounds(1000)))
}
