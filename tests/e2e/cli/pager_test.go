package cli

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestHelpUsesAPagerOnlyAtATerminal(t *testing.T) {
	t.Parallel()
	withLess := t.TempDir()
	fixture.Must(t, os.WriteFile(withLess+"/less", []byte("#!/bin/sh\necho less with $LESS\n"), 0o755))
	const text, prefixing = "lockfs run --once-per", "PAGER=/bin/sed s/^/paged:/"
	for _, c := range []struct{ variable, want string }{
		{prefixing, "paged:"},
		{"PATH=" + withLess, "less with FX"},
		{"PATH=" + t.TempDir(), text},
		{"PAGER=no-such-pager", text},
		{"PAGER=", text},
		{"PAGER=kill -INT $PPID; echo interrupted", "interrupted\r\nexit code 0"},
	} {
		w := inTerminal(t, []string{c.variable}, "/bin/sh", "-c", `"$0" help cron; echo exit code $?; read line`, harness.Binary())
		w.awaitText(c.want)
	}

	piped := exec.Command(harness.Binary(), "help", "cron")
	piped.Env = []string{prefixing}
	if out, err := piped.Output(); err != nil || !strings.Contains(string(out), text) || strings.Contains(string(out), "paged:") {
		t.Errorf("help written to a pipe (error %v) should be the page, without a pager: %s", err, out)
	}
}
