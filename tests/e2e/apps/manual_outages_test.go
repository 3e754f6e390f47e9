package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// These templates take the shared code of the coordinationPages, and then the examples. Unlike
// those of TestCoordinationExamples, their functions only print what happens, and a leader works
// until it is told to stop.
const (
	pythonThroughOutages = `import asyncio, sys, threading
tenant, address, replica = "acme", "web1", "one"
def say(*words): print(*words, flush=True)
def run_due_jobs(token): say("leads", token)
async def run_next_job(token): say("leads", token); await asyncio.sleep(0.5)
def serve(): threading.Event().wait()
def is_healthy(): return True
def connect(address): say("connects", address)
def route_to(addresses): say("routes", *addresses)
def configure(host, port): say("configures", host.decode())
def show(banner): say("shows", banner)
%s
%s`
	nodeThroughOutages = `import { setTimeout as sleep } from "node:timers/promises";
const [tenant, address, replica] = ["acme", "web1", "one"];
const runNextJob = (signal, token) => (console.log("leads " + token), sleep(500, undefined, { signal }));
const runJobsUntil = async (signal, token) => { for (;;) await runNextJob(signal, token); };
const serve = () => sleep(3_600_000);
const isHealthy = () => true;
const connect = (address) => console.log("connects", address);
const routeTo = (addresses) => console.log("routes", ...addresses);
const configure = (host) => console.log("configures " + host);
const show = (banner) => console.log("shows", banner);
%s
%s`
	goThroughOutages = `package main
import ("context"; "fmt"; "os"; "time"; "github.com/lockfs/lockfs/fs/client")
const tenant, address, replica = "acme", "web1", "one"
func runNextJob(ctx context.Context, token uint64) error {
	fmt.Println("leads", token)
	select {
	case <-ctx.Done(): return ctx.Err()
	case <-time.After(500 * time.Millisecond): return nil
	}
}
func runJobsUntil(ctx context.Context, token uint64) (err error) {
	for err == nil { err = runNextJob(ctx, token) }
	return err
}
func serve(context.Context) error { time.Sleep(time.Hour); return nil }
func checkHealth(context.Context) error { return nil }
func connect(address string) { fmt.Println("connects", address) }
func routeTo(addresses []string) { for _, address := range addresses { fmt.Println("routes", address) } }
func configure(host, _ []byte) { fmt.Println("configures", string(host)) }
func show(banner string) { fmt.Println("shows", banner) }
func must[T any](value T, err error) T { if err != nil { panic(err) }; return value }
func main() { must(0, example(context.Background())) }
func example(ctx context.Context) error {
%s
_, _, _, _ = orders, settings, leaders, partner
%s
panic("no such example")
}`
)

// endlessExamples maps the sections whose examples must outlast an outage to a script that checks
// them. The script runs on the healthy host, in the example's own directory of the tree. It makes
// a change, and waits until the example has reacted in $LOG.
var endlessExamples = map[string]string{
	"Elect a leader":               awaitNewTerm,
	"Replace a leader that hangs":  awaitNewTerm,
	"Follow the leader":            `exec 9<>leaders/scheduler; $BIN value 9 --set web$ROUND; await "connects web$ROUND"`,
	"Watch a value":                `echo sale$ROUND >settings/banner@ex,create; await "shows sale$ROUND"`,
	"Register from an application": awaitNewRegistration,
	"Follow the members":           `mkdir -p web; exec 9<>web/two; $BIN value 9 --set web$ROUND; await "routes web$ROUND"`,
	"Follow all settings":          `$BIN commit settings host=db$ROUND; await "configures db$ROUND"`,
}

const (
	awaitNewTerm = `is_new() { [ "$(grep ^leads $LOG | uniq | wc -l)" -gt $ROUND ]; }; until is_new; do pause; done`

	awaitNewRegistration = `touch $LOG.tokens
until grep -so 'token=[0-9]*' web/.lock@nl,values | grep -vxFf $LOG.tokens >$LOG.token; do pause; done
cat $LOG.token >>$LOG.tokens`

	// endlessPrelude fails with the log if the example has exited.
	endlessPrelude = `LOG=%s ROUND=%d
pause() { kill -0 $(cat $LOG.pid) || { cat $LOG; exit 1; }; sleep 0.1; }
await() { until grep -qx "$1" $LOG; do pause; done; }
until cd $M/%s/shop && test -d partner; do pause; done 2>/dev/null
`
)

// TestCoordinationExamplesOutlastOutages runs the manual's leaders and followers in each language,
// through a crash, a restart and a partition of their host.
func TestCoordinationExamplesOutlastOutages(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Network: true, TTL: guaranteeTTL})
	healthy, faulty := c.Hosts[0], c.Hosts[1]
	dir, shell := t.TempDir(), faulty.Shell(t)
	shell.MustRun(fmt.Sprintf("cd %s && mkdir node_modules && ln -s %s/fs/node node_modules/lockfs", dir, top))

	checks := map[string]string{} // by the name of the example's log and directory
	for _, l := range []struct{ name, file, template, root, branch, build, command string }{
		{"python", "example.py", pythonThroughOutages, `sys.argv[2] + "/`, "if sys.argv[1] == %q:\n%s\n", "true", python() + " example.py"},
		{"js", "example.mjs", nodeThroughOutages, `process.argv[3] + "/`, "if (process.argv[2] === %q) {\n%s}\n", "true", "node example.mjs"},
		{"go", "example.go", goThroughOutages, `os.Args[2] + "/`, "if os.Args[1] == %q {\n%s}\n",
			"go -C " + top + " build -o $PWD/example $PWD/example.go", "./example"},
	} {
		shared, all := coordinationExamples(t, l.name)
		shared = strings.NewReplacer(`"/locks/`, l.root, "`/locks/", "process.argv[3] + `/").Replace(shared)
		var branches strings.Builder
		var headings []string
		for _, e := range all {
			if endlessExamples[e.heading] != "" {
				fmt.Fprintf(&branches, l.branch, e.heading, indentBlock(e.code))
				headings = append(headings, e.heading)
			}
		}
		if len(headings) != len(endlessExamples) {
			t.Fatalf("of the endless examples, %s have only %q in %s", coordinationPages, headings, l.name)
		}
		writeFile(t, dir+"/"+l.file, fmt.Sprintf(l.template, shared, branches.String()))
		shell.MustRun(l.build)
		for _, heading := range headings {
			name := l.name + "-" + strings.ReplaceAll(heading, " ", "-")
			shell.MustRun(fmt.Sprintf("mkdir -p $M/%[1]s/shop; %s %q $M/%[1]s >%[1]s 2>&1 & echo $! >%[1]s.pid", name, l.command, heading))
			checks[name] = endlessExamples[heading]
		}
	}

	// A leader that is elected again has a new token, so each round adds a distinct line to its log.
	check := func(round int) {
		for name, script := range checks {
			healthy.MustRunScript(t, fmt.Sprintf(endlessPrelude, dir+"/"+name, round, name)+script)
		}
	}
	check(0)

	faulty.Kill()
	faulty.Start()
	check(1)

	faulty.Terminate()
	faulty.WaitExit(time.Minute)
	faulty.Start()
	check(2)

	shell.MustRun("exec 9<>$M/canary")
	c.Network.CutLink(1)
	healthy.MustRunScript(t, "flock $M/canary true") // the session has expired
	c.Network.RestoreLink(1)
	check(3)
}

// TestFollowersContinueDuringADrain checks the column of the manual's table for a daemon that stops.
func TestFollowersContinueDuringADrain(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	longDrain := func(int, string) []string { return []string{"--drain", "10m"} }
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Args: longDrain})
	writer, holder := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	f := startFollowers(t, c.Hosts[1], "$M/kept")
	f.await("", "none")

	holder.MustRun("exec 9<>$M/busy")
	c.Hosts[1].Terminate()
	holder.WaitUntil("grep -qx state=draining $M/.lockfs/status")
	writer.MustRun("printf new >$M/kept/setting@ex,create && exec 9<>$M/kept/leader && $BIN value 9 --set web1")
	f.await("new", fmt.Sprint("web1:", writer.PID()))
}
