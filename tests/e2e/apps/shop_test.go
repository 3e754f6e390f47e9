package apps

import (
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// A shopWorker runs examples/shop in one language, on a host of its own.
type shopWorker struct {
	command string
	shell   *harness.Shell
	pid     string
}

func TestShop(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	harness.NeedMounts(t)
	dir := t.TempDir()
	if out, err := exec.Command("go", "-C", top, "build", "-buildvcs=false", "-o", dir+"/shop", "./examples/shop").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 3, TTL: time.Minute})
	admin := c.Hosts[0].Shell(t)
	admin.MustRun(fmt.Sprintf("(cd %s && : >log && mkdir node_modules && ln -s %s/fs/node node_modules/lockfs && cp %[2]s/examples/shop/shop.mjs .)", dir, top))
	output := shopOutput{t: t, file: dir + "/log"}

	workers := map[string]*shopWorker{
		"python": {command: python() + " " + top + "/examples/shop/shop.py", shell: c.Hosts[0].Shell(t)},
		"node":   {command: "node " + dir + "/shop.mjs", shell: c.Hosts[1].Shell(t)},
		"go":     {command: dir + "/shop", shell: c.Hosts[2].Shell(t)},
	}
	for name, w := range workers {
		w.pid = w.shell.MustRun(fmt.Sprintf("%s $M/shop work %s >>%s 2>&1 & disown; printf $!", w.command, name, output.file))
	}
	awaitAll := func(pattern string) {
		t.Helper()
		for name := range workers {
			output.await(name + ": " + pattern)
		}
	}

	leader := output.await(`the leader is (\w+)\n`)[1]
	awaitAll("the leader is " + leader)
	awaitAll(`cached the catalog ""`)
	admin.MustRun("echo sale >$M/shop/settings/banner@ex,create && echo tea >$M/shop/settings/catalog@ex,create")
	awaitAll(`the banner is "sale"`)
	awaitAll(`cached the catalog "tea"`)
	for _, w := range workers {
		awaitAll("order")
		w.shell.MustRun(fmt.Sprintf("%s $M/shop migrate >>%s 2>&1", w.command, output.file))
		output.skipToEnd()
	}

	// A leader that hangs is replaced, and follows its successor once it runs again.
	hung := workers[leader]
	hung.shell.MustRun("kill -STOP " + hung.pid)
	others := slices.DeleteFunc(slices.Collect(maps.Keys(workers)), func(name string) bool { return name == leader })
	leader = output.await("the leader is (" + strings.Join(others, "|") + ")\n")[1]
	hung.shell.MustRun("kill -CONT " + hung.pid)
	awaitAll("the leader is " + leader)
	output.skipToEnd()

	// The leader most likely dies with an order and a slot.
	output.await(leader + ": calling")
	victim := workers[leader]
	delete(workers, leader)
	victim.shell.MustRun(fmt.Sprintf("echo '%s: is killed' >>%s; kill -KILL %s", leader, output.file, victim.pid))
	survivors := strings.Join(slices.Collect(maps.Keys(workers)), "|")
	awaitAll(output.await("the leader is (" + survivors + ")\n")[0])
	output.skipToEnd()
	for order := 1; order <= 5; order++ {
		awaitAll(fmt.Sprint("order ", order))
	}
	victim.shell.MustRun(fmt.Sprintf("%s $M/shop migrate >>%s 2>&1", victim.command, output.file))
	admin.MustRun("$BIN run --slots 2 $M/shop/partner -- $BIN run --slots 2 $M/shop/partner -- true") // no slot is stuck

	text := readFile(t, output.file)
	model := shopModel{items: map[int]int{}, callers: map[int]string{}}
	lines := strings.Split(text, "\n")
	for i, line := range lines[:len(lines)-1] {
		if err := model.apply(line); err != nil {
			t.Fatalf("line %d, %q: %v\n%s", i+1, line, err, text)
		}
	}
}

// shopOutput is the file to which all of the shop's processes append their lines.
type shopOutput struct {
	t     *testing.T
	file  string
	start int // await ignores the bytes before this one
}

func (o *shopOutput) skipToEnd() { o.start = len(readFile(o.t, o.file)) }

// await waits for a match of a regular expression, and returns its submatches.
func (o *shopOutput) await(pattern string) (match []string) {
	o.t.Helper()
	expression := regexp.MustCompile(pattern)
	harness.WaitUntil(o.t, 2*time.Minute, "the shop prints "+pattern, func() (string, bool) {
		text := readFile(o.t, o.file)
		match = expression.FindStringSubmatch(text[o.start:])
		return text, match != nil
	})
	return match
}

// A shopModel checks the shop's output. Each line was printed under the locks that it is about.
type shopModel struct {
	items       map[int]int    // by order
	callers     map[int]string // by slot
	isMigrating bool
	victim      string
	// mayMissItem is true if the victim may have added an item, and died before it could say so.
	mayMissItem bool
}

var shopRemark = regexp.MustCompile(`^(the leader is|there is no leader|the banner is|cached the catalog)`)

func (m *shopModel) apply(line string) error {
	name, event, _ := strings.Cut(line, ": ")
	matches := func(format string, numbers ...any) bool {
		_, err := fmt.Sscanf(event, format, numbers...)
		return err == nil
	}

	var slot, order, count int
	switch {
	case shopRemark.MatchString(event):
	case event == "is killed":
		m.victim = name
		m.mayMissItem = true
	case event == "started":
		m.isMigrating = true
	case matches("moved %d items", &count):
		total := 0
		for _, items := range m.items {
			total += items
		}
		clear(m.items)
		m.isMigrating = false
		return m.checkCount(count, total)
	case m.isMigrating:
		return errors.New("a migration is in progress")
	case matches("calling the partner in slot %d", &slot):
		isFree := m.callers[slot] == "" || m.callers[slot] == m.victim
		if !isFree || slot < 1 || slot > 2 {
			return fmt.Errorf("that is no free slot; the callers are %v", m.callers)
		}
		m.callers[slot] = name
	case matches("done with slot %d", &slot):
		if m.callers[slot] != name {
			return fmt.Errorf("the callers are %v", m.callers)
		}
		delete(m.callers, slot)
	case matches("order %d has %d items", &order, &count):
		want := m.items[order] + 1
		m.items[order] = count
		return m.checkCount(count, want)
	default:
		return errors.New("the shop has no such line")
	}
	return nil
}

func (m *shopModel) checkCount(got, want int) error {
	if m.mayMissItem && got == want+1 {
		m.mayMissItem = false
	} else if got != want {
		return fmt.Errorf("want %d items", want)
	}
	return nil
}
