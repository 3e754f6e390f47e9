package cli

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// crashScript runs four writers until the daemon dies. Each writer repeatedly increments a counter
// in its own file, calls fsync, and locks the file. It records each new value and each fencing
// token in $NOTES.
//
// The writers use dd(1) because `echo > file` would hide errors. A value is committed when its file
// is closed, and the shell closes the file with dup2(2), which discards any error.
const crashScript = `
cd "$M" || exit 1
for w in 1 2 3 4; do
	(
		i=$(cat value$w 2>/dev/null) || { stat . >/dev/null 2>&1 || exit; i=0; } # none yet, or the daemon is dead already
		echo $i >> "$NOTES/value$w" # the last one may be committed and not noted
		while i=$((i + 1)); do
			echo $i | dd of=value$w conv=fsync status=none 2>/dev/null || exit
			echo $i >> "$NOTES/value$w"
			lockfs run -q value$w -c 'echo $LOCKFS_TOKEN >> "$NOTES/token'$w'"' 2>/dev/null || exit
		done
	) &
done
wait
`

// TestCrash kills the daemon at random moments while writers are running, and restarts it on the
// dead mount. Every acknowledged commit must survive, and fencing tokens must always increase.
func TestCrash(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	rounds := 8
	if effort.IsShort() {
		rounds = 3
	}

	bin := publicBinary(t)
	notes := t.TempDir()
	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	env := append(os.Environ(), "PATH="+d.path, "M="+d.point("lock"), "NOTES="+notes)
	shell := func(script string) *exec.Cmd {
		sh := exec.Command("bash", "-c", script)
		sh.Env = env
		return sh
	}

	seed := effort.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	for round := range rounds {
		if err := d.start(nil); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		for w := 1; w <= 4; w++ {
			noted := lastNumber(t, filepath.Join(notes, "value"+strconv.Itoa(w)))
			// The file may have been created but never written.
			out, err := shell("cat $M/value" + strconv.Itoa(w) + " | grep . || echo 0").Output()
			if err != nil {
				t.Fatal(err)
			}
			// The value after the last recorded one may have been committed without being
			// acknowledged.
			if have, err := strconv.Atoi(strings.TrimSpace(string(out))); err != nil || (have != noted && have != noted+1) {
				t.Errorf("round %d: value%d is %q, %d was committed", round, w, out, noted)
			}
			checkIncreasing(t, filepath.Join(notes, "token"+strconv.Itoa(w)))
		}

		writers := shell(crashScript)
		if err := writers.Start(); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(time.Minute); round == 0 && lastNumber(t, filepath.Join(notes, "value1")) == 0 && time.Now().Before(end); {
			time.Sleep(10 * time.Millisecond) // ensure at least one commit, even on a busy machine
		}
		// Crash at a random moment.
		time.Sleep(100*time.Millisecond + time.Duration(random.Int64N(int64(400*time.Millisecond))))
		_ = d.cmd.Process.Kill()
		_ = d.cmd.Wait()
		if err := writers.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	if lastNumber(t, filepath.Join(notes, "value1")) == 0 {
		t.Error("nothing was ever committed")
	}
}

// lastNumber returns the last number in a file, or 0.
func lastNumber(t *testing.T, file string) int {
	t.Helper()
	n := 0
	for _, n = range readNumbers(t, file) {
	}
	return n
}

func readNumbers(t *testing.T, file string) (ns []int) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for word := range strings.FieldsSeq(string(text)) {
		n, err := strconv.Atoi(word)
		if err != nil {
			t.Fatal(err)
		}
		ns = append(ns, n)
	}
	return ns
}

// checkIncreasing checks that each number in a file is greater than the one before.
func checkIncreasing(t *testing.T, file string) {
	t.Helper()
	before := 0
	for _, n := range readNumbers(t, file) {
		if n <= before {
			t.Errorf("%s: token %d follows %d, want increasing tokens", filepath.Base(file), n, before)
		}
		before = n
	}
}
