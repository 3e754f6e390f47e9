package limits

import (
	"fmt"
	"strings"
	"testing"
)

func TestOpenValuesCountAsClientMemory(t *testing.T) {
	d := startDaemon(t, "--max-user-client-memory", "1MiB")
	// The escaped value of $M/large takes 400 KB, so a third open text does not fit.
	asUser := fmt.Sprintf("LC_ALL=C setpriv --reuid %d --regid %[1]d --clear-groups bash -c ", userA)
	const values = "$M/.lock@nl,values"

	shell := d.Shell(t)
	out := shell.MustExit(1, asUser+`"exec 7<`+values+` 8<`+values+` && echo opened && cat `+values+`"`)
	if !strings.HasPrefix(out, "opened") || !strings.Contains(out, "Cannot allocate memory") {
		t.Errorf("with two open texts, the output is %.200q", out)
	}
	shell.WaitUntil(asUser + `"cat ` + values + ` >/dev/null"`)
}
