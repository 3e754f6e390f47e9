package apps

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

// java returns a command that runs one of the programs in the directory java. Options of the JVM may
// precede the name of the class.
func java(t *testing.T, class string) string {
	t.Helper()
	return jvm.Compile(t, top+"/tests/e2e/apps/java").ShellCommand(class)
}

// javaProgram wraps the manual's example, as the templates in manual_test.go do.
const javaProgram = `%s
import java.nio.file.Files;

public class Example {
  static String charge(String key, long token) throws Exception {
    byte[] holders = (byte[]) Files.getAttribute(Path.of(System.getenv("M"), "orders", key), "user:lockfs.holders");
    System.out.println(key + " " + (token > 0) + " " + new String(holders));
    return "receipt";
  }

  public static void main(String[] args) throws Exception {
    String orderId = "1234";
%s  }
}
`

func TestJavaManualExample(t *testing.T) {
	t.Parallel()
	file := t.TempDir() + "/Example.java"
	command := java(t, file)
	d := harness.Start(t, "lock")
	imports, statements, _ := strings.Cut(examples(t, d, manualPage, "java", 1)[0], "\n\n")
	writeFile(t, file, fmt.Sprintf(javaProgram, imports, statements))
	if out := d.MustRunScript(t, command); out != charged {
		t.Errorf("the example printed %q, want %q", out, charged)
	}
}

func TestJavaSharesValuesWithOtherLanguages(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	const inPython = ` -c 'import lockfs, sys
with lockfs.Locks(sys.argv[1], keep_values=True).lock(sys.argv[2]) as lock:
    print(lock.value.hex())
    lock.set_value(bytes.fromhex(sys.argv[3]))'`
	inNode := `node -e 'const [directory, key, hex] = process.argv.slice(1);
new (require("` + top + `/fs/node").Locks)(directory, { keepValues: true }).using(key, (lock) => {
	console.log(lock.value.toString("hex"));
	return lock.setValue(Buffer.from(hex, "hex"));
})'`
	inJava := java(t, "Client") + " exchange"
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})

	previous := ""
	for i, turn := range []struct{ command, value string }{
		{inJava, "00ff0a"},
		{python() + inPython, strings.Repeat("c3a900", 20000)},
		{inJava, "80"},
		{inNode, "fe00"},
		{inJava, ""},
		{python() + inPython, ""},
	} {
		out := c.Hosts[i%2].Shell(t).MustRun(fmt.Sprintf("sync $M; %s $M/kept order:7 '%s'", turn.command, turn.value))
		if got := strings.TrimSpace(strings.TrimPrefix(out, "ready\n")); got != previous {
			t.Fatalf("turn %d read the value %.40q, want %.40q", i, got, previous)
		}
		previous = turn.value
	}
}

func TestJavaSharesElectionsWithOtherLanguages(t *testing.T) {
	t.Parallel()
	client := []language{{"java", java(t, "Client")}}
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	shell := c.Hosts[0].Shell(t)
	awaitCandidate := func() {
		shell.WaitUntil(`[ "$(getfattr --only-values -n user.lockfs.waiters $M/kept/leader)" = 1 ]`)
	}
	inJava := startClientsOf(t, c.Hosts[1], client, "announce $M/kept leader jvm:8080")
	terms := []string{"ready", "leader"}
	inJava.expect(terms...)
	followers := startFollowers(t, c.Hosts[0], "$M/kept")
	followers.await("", "jvm:8080:"+strings.TrimSpace(inJava.pids))

	for _, l := range languagesExceptJava(t) {
		rival := startClientsOf(t, c.Hosts[0], []language{l}, "lead $M/kept leader")
		awaitCandidate()
		shell.MustRun("$BIN revoke $M/kept/leader")
		rival.expect("ready", "leader")

		awaitCandidate()
		shell.MustRun("kill " + rival.pids)
		terms = append(terms, "leader")
		inJava.expect(terms...)
	}
	shell.MustRun("kill " + inJava.pids)
	followers.await("", "none")
}
