package limits

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestKeysLeaveNothingBehind locks many new keys in one directory, with a reload halfway through. In
// every other step, their holders are killed. Each key is opened through an alias, which the kernel
// caches until the daemon invalidates it. The test sets a low client memory limit, so that leaked
// aliases make an open fail with ENOMEM.
//
// Set LOCKFS_KEYS, for example to 1000000, to change the number of keys. The daemon then runs with
// its default limits.
func TestKeysLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	const steps, processes = 10, 16
	keys, err := strconv.Atoi(os.Getenv("LOCKFS_KEYS"))
	var args []string
	if err != nil {
		keys, args = 4000, []string{"--max-user-client-memory", "1MiB"}
	}

	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: args})
	d.Start()
	s := d.Shell(t)
	s.MustRun("chmod 755 $T; mkdir -m 777 $M/e; : <$M/e@nl,ephemeral=keys")

	var heaps []int
	for step := range steps {
		if step == steps/2 {
			d.TakeOver()
		}
		lockKeys := fmt.Sprintf(`for ((i = 0; i < %d; i++)); do : <$M/e/%d-$0-$i@ex,create,key || exit; done`, keys/steps/processes, step)
		if step%2 == 1 {
			lockKeys = fmt.Sprintf(`for ((i = 0; i < %d; i += 5)); do
				(for j in 0 1 2 3 4; do exec {fd}<$M/e/%d-$0-$((i + j))@ex,create,key || exit; done; kill -KILL $BASHPID)
				[ $? = 137 ] || exit
			done 2>/dev/null`, keys/steps/processes, step)
		}
		command := fmt.Sprintf(`seq %d | setpriv --reuid %d --regid %[2]d --clear-groups xargs -P0 -n1 bash -c '%s'`, processes, userA, lockKeys)
		if r := s.Start(command).WaitWithin(time.Hour); r.Code != 0 {
			t.Fatalf("step %d: exit code %d: %s", step, r.Code, r.Out)
		}
		heap, _ := strconv.Atoi(d.Status()["heap"])
		heaps = append(heaps, heap>>20)
	}

	if left := s.MustRun("ls $M/e"); left != "" {
		t.Errorf("%d files are left", strings.Count(left, "\n"))
	}
	t.Logf("live heap after each tenth of %d keys: %v MiB", keys, heaps)
	// By the third step the caches are full, if there are enough keys to fill them.
	if early, last := max(heaps[2], heaps[3], heaps[4]), heaps[steps-1]; last > early*5/4+16 {
		t.Errorf("the heap has grown from %d to %d MiB", early, last)
	}
}
