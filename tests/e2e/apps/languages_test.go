// Package apps tests the Python, Node.js and Java packages on real mounts: their own test suites,
// their installation, and their page in the manual. It also checks that they and Go's Locks behave
// alike when a daemon or the network fails.
package apps

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// top is the absolute path of the repository's root.
var top string

func TestMain(m *testing.M) {
	var err error
	if top, err = filepath.Abs("../../.."); err != nil {
		panic(err)
	}
	harness.Main(m, map[string]harness.Program{
		"client": runGoClient, "entry-points": runGoEntryPoints, "try-locks": runGoTryLocks, "slots": runGoSlots,
	})
}

// A language is one of the client APIs under test. Its test program accepts these commands:
//
//	lock DIR KEY SECONDS START END    once the file START exists, takes the lock and prints "held";
//	                                  once END exists, releases it and prints "released"
//	lead DIR KEY                      prints "leader" whenever it is elected, and "deposed"
//	                                  whenever it loses leadership
//	yield DIR KEY TTL                 prints "held", and "released" once the lock has been wanted;
//	                                  TTL is in seconds, and 0 means none
//	contend DIR VECTORS LOGS ROUNDS   locks each key, and writes its fencing token twice to
//	                                  LOGS/N, where N is the key's index
//
// SECONDS is a timeout, and may be "inf". VECTORS is a JSON file that lists keys. If DIR ends in
// "/kept", the program sets the KeepValues option of its client library.
//
// The program prints "ready" once it has opened DIR. Its error messages start with the error's
// class name.
type language struct{ name, client string }

// python returns a command that runs Python with this checkout's package, without writing bytecode
// files to the checkout.
func python() string { return "env PYTHONPATH=" + top + "/fs/python python3 -B" }

func languages(t *testing.T) []language {
	t.Helper()
	return append(languagesExceptJava(t), language{"java", java(t, "Client")})
}

func languagesExceptJava(t *testing.T) []language {
	t.Helper()
	needPrograms(t, "python3", "node")
	return []language{
		{"python", python() + " " + top + "/tests/e2e/apps/python/client.py sync"},
		{"asyncio", python() + " " + top + "/tests/e2e/apps/python/client.py async"},
		{"node", "node " + top + "/tests/e2e/apps/node/client.mjs"},
		{"go", "$C client"},
	}
}

func needPrograms(t *testing.T, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s", program)
		}
	}
}

// clients is a group of background client programs, one per language, that all run the same
// command.
type clients struct {
	t    *testing.T
	logs map[string]string // the output file of each language
	pids string            // separated by spaces
}

// startClients starts the test client of every language API (Python, asyncio, Node.js, Go and Java)
// in the background. It passes each client the same command, in which $L expands to the language's
// name.
func startClients(t *testing.T, d *harness.Daemon, command string) clients {
	t.Helper()
	return startClientsOf(t, d, languages(t), command)
}

// startClientsOf is like startClients, for some of the languages.
func startClientsOf(t *testing.T, d *harness.Daemon, chosen []language, command string) clients {
	t.Helper()
	c, dir, shell := clients{t: t, logs: map[string]string{}}, t.TempDir(), d.Shell(t)
	for _, l := range chosen {
		c.logs[l.name] = filepath.Join(dir, l.name)
		c.pids += shell.MustRun(fmt.Sprintf("L=%s; : >%s; %s %s >>%[2]s 2>&1 & printf '%%s ' $!", l.name, c.logs[l.name], l.client, command))
	}
	return c
}

// deadMountLines matches the warning of a client whose mount has been dead for 10 s, with the lines
// that a runtime adds to it. On a busy machine, any test that kills a daemon can take that long to
// restart it.
var deadMountLines = regexp.MustCompile(
	`(?m)^(` + javaLogHeading + `)?.*(` + deadMountWarning + `|` + javaMountWarning + `).*\n(` + nodeHint + `|` + bunStack + `)?`)

const (
	javaMountWarning = "lockfs: still waiting for a mount" // also if the dead mount is gone by then

	javaLogHeading = `.* io\.github\.lockfs\..*\n`
	nodeHint       = `.*--trace-warnings.*\n`
	bunStack       = `( +at .*\n)+\n?`
)

// expect waits until every client has printed as many lines as there are prefixes, and checks that
// each line begins with its prefix.
func (c clients) expect(prefixes ...string) {
	c.t.Helper()
	for name, log := range c.logs {
		var text string
		harness.WaitUntil(c.t, 3*time.Minute, fmt.Sprintf("%s prints %q", name, prefixes), func() (string, bool) {
			text = deadMountLines.ReplaceAllString(readFile(c.t, log), "")
			return text, strings.Count(text, "\n") >= len(prefixes)
		})
		lines := strings.Split(text, "\n")
		for i, prefix := range prefixes {
			if !strings.HasPrefix(lines[i], prefix) {
				c.t.Fatalf("%s printed\n%swant lines that begin with %q", name, text, prefixes)
			}
		}
	}
}

func (c clients) mustHavePrinted(want string) {
	c.t.Helper()
	for name, log := range c.logs {
		if text := readFile(c.t, log); !strings.Contains(text, want) {
			c.t.Errorf("%s printed %q, want %q", name, text, want)
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestPythonSuite(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	for _, file := range []string{"test_locks.py", "test_kills.py"} {
		out := d.MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/"+file+" -v")
		// Errors in threads and callbacks are only logged. PyPy skips a test, and says so after the OK.
		if !strings.Contains(out, "\n\nOK") || strings.Contains(out, "Traceback") {
			t.Errorf("%s failed or logged a traceback:\n%s", file, out)
		}
	}
}

func TestNodeSuite(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	if runner := os.Getenv("LOCKFS_TEST_JS_RUNNER"); runner != "" { // see tests/system/runtimes
		harness.Start(t, "lock").MustRunScript(t, runner+" "+top+"/tests/e2e/apps/node/locks.test.mjs")
		return
	}
	out := harness.Start(t, "lock").MustRunScript(t, "node --test-reporter=tap "+top+"/tests/e2e/apps/node/locks.test.mjs")
	if !strings.Contains(out, "\n# fail 0\n# cancelled 0\n# skipped 0\n") {
		t.Errorf("the Node.js suite has failed, cancelled or skipped tests:\n%s", out)
	}
}
