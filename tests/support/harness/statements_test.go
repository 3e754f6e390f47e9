package harness

import "testing"

// errorRecorder notes an error instead of failing the test.
type errorRecorder struct {
	testing.TB
	hasError bool
}

func (r *errorRecorder) Errorf(string, ...any) { r.hasError = true }

func TestFailedStatementFailsTheTest(t *testing.T) {
	for script, wantError := range map[string]bool{
		"false; true":                            true,
		"false\ntrue":                            true,
		"false && true; true":                    true,
		"! true; true":                           true,
		"(false; true) 2>/dev/null":              true,
		"x=$(false; true)":                       true,
		"f() { false; true; }; f":                true,
		"for i in 1 2; do [ $i = 2 ]; done":      true,
		"if true; then false; true; fi":          true,
		"false <<END\ntext\nEND\ntrue":           true,
		"true; false":                            false, // the caller sees this exit code
		"false || true; true":                    false,
		"false; echo $?":                         false,
		"if false; then true; fi; true":          false,
		"{ false; true; } & wait":                false,
		"for i in 1 2; do false && break; done":  false,
		"echo 'false; true' # false; true\ntrue": false,
	} {
		daemon := &Daemon{t: t}
		inScript := &errorRecorder{TB: t}
		daemon.RunScript(inScript, script, 0)
		inShell := &errorRecorder{TB: t}
		daemon.Shell(inShell).Run(script)
		if inScript.hasError != wantError || inShell.hasError != wantError {
			t.Errorf("%q: error as a script = %t and in a shell = %t, want %t", script, inScript.hasError, inShell.hasError, wantError)
		}
	}
}
