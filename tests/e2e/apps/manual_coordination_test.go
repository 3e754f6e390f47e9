package apps

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// coordinationPages are the manual's pages whose examples share the code of sharedSection.
var coordinationPages = []string{"semaphores.md", "leaders.md", "discovery.md", "tenants.md"}

const sharedSection = "Open the directories" // its code precedes each of the other examples

// These templates take the shared code, and then the examples. The program's argument selects one of
// them. Each function that the page leaves to the application calls the shell function "app", with a
// name and an argument. If that exits with code 3, the program exits, which ends an endless example.
const (
	pythonCoordination = `import subprocess, sys
def app(name):
    def call(argument=""):
        text = argument.decode() if isinstance(argument, bytes) else str(argument)
        result = subprocess.run(["bash", "-c", 'app "$@"', "-", name, text.strip()])
        if result.returncode == 3:
            sys.exit()
        result.check_returncode()
    return call
tenant, order_id, address, replica = "a:b", "7", "web1", "one"
ship, migrate, call_partner, run_due_jobs = map(app, ["ship", "migrate", "call", "jobs"])
connect, show, fill_cache, drop_cache = map(app, ["connect", "show", "fill", "drop"])
roll_back, upgrade_schema = map(app, ["roll-back", "upgrade"])
serve = app("serve")
def is_healthy(): return True
def route_to(addresses): app("route")(" ".join(addresses))
def configure(host, port): app("configure")(host + b":" + port)
async def run_next_job(token): run_due_jobs(token)
%s
%s`
	nodeCoordination = `import { spawn, spawnSync } from "node:child_process";
const app = (name) => (...args) => {
  const text = String(args.at(-1) ?? "").trim();
  const { status } = spawnSync("bash", ["-c", 'app "$@"', "-", name, text], { stdio: "inherit" });
  if (status !== 0) process.exit(status === 3 ? 0 : 1);
};
const [tenant, orderId, address, replica] = ["a:b", "7", "web1", "one"];
const [ship, migrate, callPartner, runJobsUntil] = ["ship", "migrate", "call", "jobs"].map(app);
const [connect, show, fillCache, dropCache] = ["connect", "show", "fill", "drop"].map(app);
const runNextJob = runJobsUntil;
const serve = () => new Promise((resolve) => spawn("bash", ["-c", "app serve"], { stdio: "inherit" }).on("exit", resolve));
const isHealthy = () => true;
const routeTo = (addresses) => app("route")(addresses.join(" "));
const configure = (host, port) => app("configure")(host + ":" + port);
%s
%s`
	goCoordination = `package main
import ("context"; "fmt"; "os"; "os/exec"; "strings"; "time"; "github.com/lockfs/lockfs/fs/client")
func app(name string, argument any) error {
	cmd := exec.Command("bash", "-c", "app \"$@\"", "-", name, strings.TrimSpace(fmt.Sprint(argument)))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	err := cmd.Run()
	if cmd.ProcessState.ExitCode() == 3 { os.Exit(0) }
	return err
}
const tenant, orderID, address, replica = "a:b", "7", "web1", "one"
func ship(_ context.Context, id string) error { return app("ship", id) }
func migrate(_ context.Context, id string) error { return app("migrate", id) }
func callPartner(_ context.Context, slot int) error { return app("call", slot) }
func runJobsUntil(_ context.Context, token uint64) error { return app("jobs", token) }
var runNextJob = runJobsUntil
func serve(context.Context) error { return app("serve", "") }
func checkHealth(context.Context) error { return nil }
func connect(address string) { app("connect", address) }
func show(banner string) { app("show", banner) }
func routeTo(addresses []string) { app("route", strings.Join(addresses, " ")) }
func configure(host, port []byte) { app("configure", string(host)+":"+string(port)) }
func fillCache(value []byte) { app("fill", string(value)) }
func dropCache() { app("drop", "") }
func must[T any](value T, err error) T { if err != nil { panic(err) }; return value }
func main() { must(0, example(context.Background())) }
func example(ctx context.Context) error {
%s
%s
panic("no such example")
}`
)

// A coordinationCheck runs the example of one section, in the shop's directory.
type coordinationCheck struct {
	app    string // the body of the shell function that the example calls
	script string // calls the shell function "example"
	want   string
}

var coordinationChecks = map[string]coordinationCheck{
	"Lock a tenant": {
		app:    `echo "$* $(mode orders/a%3Ab/7)"; [ $1 = ship ] || echo "tenant $(mode orders/a%3Ab)"`,
		script: "example",
		want:   "ship 7 EX\nmigrate 7 EX\ntenant EX\n",
	},
	"Limit concurrent calls": {
		app:    `echo "$1 $(mode partner/$2)"`,
		script: "example",
		want:   "call EX\n",
	},
	"Elect a leader": {
		app:    `[ $2 -gt 0 ] && echo "$(cat leaders/scheduler) $(mode leaders/scheduler)" && exit 3`,
		script: "example",
		want:   "web1 EX\n",
	},
	"Replace a leader that hangs": {
		app:    `grep -c ^ttl= ../.lockfs/held/shop/leaders/scheduler/EX*; mkdir first-round 2>/dev/null || exit 3`,
		script: "example",
		want:   "1\n1\n",
	},
	"Follow the leader": {
		app:    `echo "$*"; exit 3`,
		script: "exec 9<>leaders/scheduler; $BIN value 9 --set web2; example 9>&-",
		want:   "connect web2\n",
	},
	"Watch a value": {
		app:    `echo "$1 [$2]"; [ -z "$2" ] || exit 3; echo sale >settings/banner@ex,create`,
		script: "example",
		want:   "show []\nshow [sale]\n",
	},
	"Register from an application": {
		app:    `until grep -qs token= web/.lock@nl,values; do sleep 0.1; done; echo "$1 $(cat web/one)"`,
		script: "example; while [ -e web/one ]; do sleep 0.1; done",
		want:   "serve web1\n",
	},
	"Follow the members": {
		app:    `echo "$1 [$2]"; [ -n "$2" ] || exit 3; $BIN revoke web/two >/dev/null 2>&1`,
		script: "exec 9<>web/two; $BIN value 9 --set web2; example 9>&-",
		want:   "route [web2]\nroute []\n",
	},
	"Follow all settings": {
		app:    `echo "$*"; [ $2 = db1:1 ] || exit 3; $BIN commit settings host=db2 port=2`,
		script: "$BIN commit settings host=db1 port=1; example",
		want:   "configure db1:1\nconfigure db2:2\n",
	},
	"Yield a lock when it is wanted": {
		app: `echo "$1 [$2]"; if [ $1 = fill ]; then flock settings/catalog echo writer & fi`,
		// cat waits for the writer too.
		script: "echo milk >settings/catalog; example | cat",
		want:   "fill [milk]\ndrop []\nwriter\n",
	},
	"Change the mode": {
		app:    `echo "$* $(mode settings/catalog)"`,
		script: "example",
		want:   "fill tea PR\n",
	},
	"See who holds a key": {
		app:    "false",
		script: "exec 9<settings/catalog@cw,create; example 9<&-",
		want:   "['cw'] 0\n",
	},
	"Notice unfinished work": {
		app:    `echo $1; [ "$FAIL$1" != 1upgrade ]`,
		script: "FAIL=1 example 2>/dev/null || echo failed; example; example",
		want:   "roll-back\nupgrade\nfailed\nroll-back\nupgrade\nupgrade\n",
	},
}

// A sectionExample is a code block, and the heading above it.
type sectionExample struct{ heading, code string }

// coordinationExamples returns the pages' shared code in one language, and their other examples in order.
func coordinationExamples(t *testing.T, language string) (shared string, others []sectionExample) {
	t.Helper()
	var text strings.Builder
	for _, page := range coordinationPages {
		text.WriteString(readFile(t, top+"/cmd/manual/"+page))
	}
	for _, section := range regexp.MustCompile("\n#+ ").Split(text.String(), -1) {
		heading, _, _ := strings.Cut(section, "\n")
		for _, code := range codeBlocks(section, language) {
			if heading == sharedSection {
				shared = code
			} else {
				others = append(others, sectionExample{heading, code})
			}
		}
	}
	if shared == "" || len(others) == 0 {
		t.Fatalf("%s have no %s examples", coordinationPages, language)
	}
	return shared, others
}

func TestCoordinationExamples(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	for _, l := range []struct{ name, file, template, branch, build, command string }{
		{"python", "example.py", pythonCoordination, "if sys.argv[1] == %q:\n%s\n", "true", python() + " $DIR/example.py"},
		{"js", "example.mjs", nodeCoordination, "if (process.argv[2] === %q) {\n%s}\n",
			"mkdir $DIR/node_modules && ln -s " + top + "/fs/node $DIR/node_modules/lockfs", "node $DIR/example.mjs"},
		{"go", "example.go", goCoordination, "if os.Args[1] == %q {\n%s}\n",
			"go -C " + top + " build -o $DIR/example $DIR/example.go", "$DIR/example"},
	} {
		t.Run(l.name, func(t *testing.T) {
			d, dir := harness.Start(t, "lock"), t.TempDir()
			shared, others := coordinationExamples(t, l.name)
			var branches strings.Builder
			for _, e := range others {
				fmt.Fprintf(&branches, l.branch, e.heading, indentBlock(e.code))
			}
			shared = strings.ReplaceAll(shared, "/locks/", d.LockMount+"/")
			writeFile(t, dir+"/"+l.file, fmt.Sprintf(l.template, shared, branches.String()))
			d.MustRunScript(t, "DIR="+dir+"; mkdir $M/shop; "+l.build)

			for _, e := range others {
				check, ok := coordinationChecks[e.heading]
				if !ok {
					t.Fatalf("the example in %q has no check", e.heading)
				}
				r := d.RunScript(t, fmt.Sprintf(checkScript, dir, check.app, l.command, e.heading, check.script), 0)
				if r.Code != 0 || r.Out != check.want {
					t.Errorf("%q exited with %d and printed %q, want %q", e.heading, r.Code, r.Out, check.want)
				}
			}
		})
	}
}

const checkScript = `set -o pipefail
DIR=%s
cd $M/shop
mode() { getfattr --only-values -n user.lockfs.mode "$1"; }
app() { %s; }
export -f mode app
example() { %s %q; }
%s`

func indentBlock(code string) string {
	return regexp.MustCompile(`(?m)^.`).ReplaceAllString(code, "    $0")
}
