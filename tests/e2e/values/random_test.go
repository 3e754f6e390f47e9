package values

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/property"
)

var modelTime = flag.Duration("model-time", 0, "run TestValuesFollowTheModel with further seeds for this long")

// TestValuesFollowTheModel has processes on two hosts take random steps on one file. After each
// step, both hosts must show the model's value, size and validity.
func TestValuesFollowTheModel(t *testing.T) {
	setDefaultFlag(t, "rapid.nofailfile", "true")
	setDefaultFlag(t, "rapid.steps", "60")
	setDefaultFlag(t, "rapid.checks", "30")
	start := time.Now()
	checkModel(t)

	seeds := rand.New(rand.NewPCG(effort.Seed(t), 0))
	for time.Since(start) < *modelTime && !t.Failed() {
		seed := strconv.FormatUint(seeds.Uint64(), 10)
		fixture.Must(t, flag.Set("rapid.seed", seed))
		t.Run(seed, checkModel)
	}
}

// setDefaultFlag sets a flag, unless the command line has.
func setDefaultFlag(t *testing.T, name, value string) {
	if f := flag.Lookup(name); f.Value.String() == f.DefValue {
		fixture.Must(t, f.Value.Set(value))
	}
}

func checkModel(t *testing.T) {
	cluster := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock", "posix"}})
	w := &world{test: t}
	for _, host := range cluster.Hosts {
		observer := w.startProcess(host)
		observer.MustReturn("ok", "open root rdonly,directory .")
		w.observers = append(w.observers, observer)
		w.processes = append(w.processes, w.startProcess(host), w.startProcess(host))
	}
	property.Check(t, w.run)
	t.Logf("%d steps", w.stepCount)
}

// world is the real counterpart of the model.
type world struct {
	test      *testing.T
	observers []*process // one for each host
	processes []*process
	nameCount int
	stepCount int

	// These fields belong to one sequence of steps.
	t     *rapid.T
	file  string
	model model
}

type process struct {
	*actor.Actor
	host *harness.Daemon
}

func (w *world) startProcess(host *harness.Daemon) *process {
	return &process{actor.Start(w.test, host.LockMount), host}
}

func (w *world) newName() string {
	w.nameCount++
	return "f" + strconv.Itoa(w.nameCount)
}

// run takes one sequence of steps on a new file.
func (w *world) run(t *rapid.T) {
	w.t = t
	w.file = w.newName()
	w.model = model{value: "0123456789", isValid: true}
	w.observers[0].MustReturn("ok", "open f wronly,creat "+w.file, "write f "+w.model.value, "close f")
	w.observers[1].MustReturn("ok", "fsync root")
	defer func() {
		for _, d := range w.model.descriptors {
			w.processOf(d).Call("close " + d.name)
		}
	}()

	actions := map[string]func(*rapid.T){"": func(*rapid.T) { w.compare() }}
	for _, s := range steps {
		for i := range s.weight {
			actions[fmt.Sprint(i, " ", s.name)] = func(*rapid.T) { s.take(w) }
		}
	}
	t.Repeat(actions)
}

func (w *world) processOf(d descriptor) *process {
	return w.processes[slices.IndexFunc(w.processes, func(p *process) bool { return p.PID() == d.pid })]
}

func (w *world) call(p *process, format string, args ...any) string {
	call := fmt.Sprintf(format, args...)
	result := p.Call(call)
	w.t.Logf("process %d: %s => %s", slices.Index(w.processes, p), call, result)
	return result
}

// callOn makes a call whose first argument is d.
func (w *world) callOn(d descriptor, name string, args ...any) string {
	call := name + " " + d.name
	for _, arg := range args {
		call += fmt.Sprint(" ", arg)
	}
	return w.call(w.processOf(d), "%s", call)
}

// expect keeps the results out of the failure message, because rapid only shrinks a failure whose
// message stays the same.
func (w *world) expect(what, got, want string) {
	if got != want {
		w.t.Logf("%s = %s, want %s", what, got, want)
		w.t.Fatalf("%s differs from the model", what)
	}
}

func (w *world) expectSuccess(what, result string, want bool) {
	w.expect("success of "+what, strconv.FormatBool(result == "ok"), strconv.FormatBool(want))
}

func quote(text string) string { return actor.Quote([]byte(text)) }

// compare checks what a reader without a lock sees on each host.
func (w *world) compare() {
	w.stepCount++
	for _, o := range w.observers {
		o.MustReturn("ok", "open f rdonly "+w.file, "close f") // waits for this host's last close
	}
	for _, o := range w.observers {
		w.compareWithoutSync(o)
		o.MustReturn("ok", "fsync root", "open f rdonly "+w.file)
		value := o.Call("read f 9999")
		size := o.Call("fsize f")
		copied := o.Call("sendfile f")
		o.MustReturn("ok", "close f")

		w.expect("value", value, quote(w.model.value))
		w.expect("validity", strconv.FormatBool(w.isValid(o)), strconv.FormatBool(w.model.isValid))
		w.expect("size for a reader", size, strconv.Itoa(len(w.model.value)))
		if !w.model.mayCutCopies() {
			w.expect("copy by sendfile", copied, value)
		}
	}
}

func (w *world) isValid(observer *process) bool {
	return observer.Call("xattr "+w.file+" user.lockfs.valid") == "1"
}
