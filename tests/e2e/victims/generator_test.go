package victims

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
)

const (
	maxProcesses = 8
	maxMoves     = 12
)

// generator writes one random program.
type generator struct {
	random *rand.Rand
	model  *model
	steps  program
	view   string // the prefix of the files' names
}

// moves lists what a process can do next. A move returns the text of one step, or of the steps of a
// common idiom that would rarely arise by chance.
var moves = []struct {
	weight int
	write  func(g *generator, p *process) string
}{
	{1, func(g *generator, _ *process) string { return g.newName(0) + " start" + g.temper() }},
	{8, func(g *generator, p *process) string { return g.fork(p.name, g.newName(0)) }},
	{2, func(_ *generator, p *process) string { return p.name + " exec" }},
	{4, func(g *generator, p *process) string { return p.name + g.pick(" exit", " exit", " die") }},
	{2, func(_ *generator, p *process) string { return p.name + " setsid" }},
	{6, (*generator).open},
	{4, (*generator).dup},
	{6, (*generator).moveDescriptor},
	{5, func(g *generator, p *process) string { return g.call(p, "close") }},
	{8, func(g *generator, p *process) string { return g.call(p, "write") }},
	{8, func(g *generator, p *process) string { return g.call(p, "flock") + g.pick(" ex", " ex", " sh", " un") }},
	{8, (*generator).lockRange},
	{6, (*generator).poll},
	{5, (*generator).startWorker},
	{3, (*generator).detach},
	{3, (*generator).daemonize},
	{3, (*generator).listenAndLeave},
	{3, (*generator).lockAndUnlock},
	{3, (*generator).startRival},
	{4, func(*generator, *process) string { return "daemon reload" }},
}

// generateProgram returns a program that ends with a lock on the file a, and whose outcome the
// rules decide.
func generateProgram(random *rand.Rand, l loss) program {
	for {
		g := &generator{random: random}
		g.model, _, _ = replay(nil)
		g.view = g.pick("", "", "", "posix/")
		g.add("p1 start" + g.temper())
		if random.IntN(3) == 0 {
			g.addMove((*generator).startWorker)
		}
		if random.IntN(4) == 0 {
			g.addMove((*generator).openOutput)
		} else {
			g.addMove((*generator).open)
		}
		for range 1 + random.IntN(maxMoves) {
			g.addRandomMove()
		}
		if g.model.hasLock("a") && len(g.model.processes) <= maxProcesses && g.model.checkIsDecided(l) == nil {
			return g.steps
		}
	}
}

func (g *generator) addRandomMove() {
	var choices []int
	for i, move := range moves {
		choices = append(choices, slices.Repeat([]int{i}, move.weight)...)
	}
	g.addMove(moves[choices[g.random.IntN(len(choices))]].write)
}

// addMove tries a move with random processes and arguments, until at least one of its steps is
// possible. It prefers the processes that have descriptors.
func (g *generator) addMove(write func(*generator, *process) string) {
	var actors []*process
	for _, p := range g.model.processes {
		if g.model.canAct(p) {
			actors = append(actors, slices.Repeat([]*process{p}, 1+2*len(p.descriptors))...)
		}
	}
	length := len(g.steps)
	for attempt := 0; attempt < 10 && len(actors) > 0 && len(g.steps) == length; attempt++ {
		g.add(write(g, actors[g.random.IntN(len(actors))]))
	}
}

// threadCalls lists the calls that a thread may make.
var threadCalls = []string{"open", "close", "write", "flock", "lockf", "ofd", "poll", "epoll", "select"}

func (g *generator) add(text string) {
	for _, s := range parseProgram(text) {
		if slices.Contains(threadCalls, s.call) && g.random.IntN(10) == 0 {
			s.args = append(s.args, "thread")
		}
		if g.model.take(s) {
			g.steps = append(g.steps, s)
		}
	}
}

func (g *generator) pick(choices ...string) string { return choices[g.random.IntN(len(choices))] }

// newName returns the name of the next process, after skipping the given number of names.
func (g *generator) newName(skip int) string {
	return "p" + strconv.Itoa(len(g.model.processes)+1+skip)
}

func (g *generator) temper() string { return g.pick("", " stubborn") }

func (g *generator) fork(parent, child string) string { return parent + " fork " + child + g.temper() }

// pickNumber returns one of the process's descriptors. If it has none, the step is not possible.
func (g *generator) pickNumber(p *process) int {
	numbers := p.numbers()
	if len(numbers) == 0 {
		return 0
	}
	return numbers[g.random.IntN(len(numbers))]
}

func (g *generator) call(p *process, name string) string {
	return fmt.Sprintf("%s %s %d", p.name, name, g.pickNumber(p))
}

func (g *generator) open(p *process) string {
	return g.openAs(p.name, g.pick("3", "3", "3", "4", "4", "5", "9", "1"), g.pick("a", "a", "a", "a", "b"))
}

func (g *generator) openAs(process, number, name string) string {
	closeOnExec := g.pick("", "", ",cloexec")
	if g.view == "" && g.random.IntN(4) == 0 {
		mode := g.pick("nl", "cr", "cw", "pr", "pr", "pw", "ex", "ex")
		access := "rdonly"
		if mode == "pw" || mode == "ex" {
			access = g.pick("rdonly", "wronly", "rdwr")
		}
		alias := name + "@" + mode + ",create" + g.pick("", "", ",notice")
		return fmt.Sprintf("%s open %s %s %s%s", process, number, alias, access, closeOnExec)
	}
	access := g.pick("rdonly", "rdonly", "rdonly", "wronly", "wronly", "wronly,trunc", "wronly,trunc",
		"rdwr", "rdwr", "rdwr", "wronly,append", "rdwr,append")
	creation := g.pick(",creat", ",creat", ",creat", ",creat,excl", "")
	return fmt.Sprintf("%s open %s %s%s %s%s%s", process, number, g.view, name, access, creation, closeOnExec)
}

func (g *generator) dup(p *process) string {
	return g.call(p, "dup") + g.pick(" 1", " 1", " 2", " 4", " 9", " 10 cloexec")
}

// moveDescriptor does what a shell does after the open of `exec 9>FILE` or `>FILE`.
func (g *generator) moveDescriptor(p *process) string {
	return fmt.Sprintf("%s dup %d %s; %[1]s close %[2]d", p.name, g.pickNumber(p), g.pick("9", "9", "1", "2"))
}

func (g *generator) lockRange(p *process) string {
	operation := g.pick(" ex", " ex", " sh", " un", " un", " un")
	return g.call(p, g.pick("lockf", "lockf", "ofd")) + operation + g.pick(" all", " all", " 0", " 1")
}

func (g *generator) poll(p *process) string {
	if g.random.IntN(2) == 0 {
		sets := g.pick("read", "write", "except", "except", "read,except", "write,except", "read,write,except")
		return g.call(p, "select") + " " + sets
	}
	return g.call(p, g.pick("poll", "poll", "epoll")) + g.pick(" pri", " in,pri", " in", " in,out")
}

// forkWithoutDescriptors returns the steps that start a child, and close all that it has of p's.
func (g *generator) forkWithoutDescriptors(p *process, parent, child string) string {
	text := g.fork(parent, child)
	for _, number := range p.numbers() {
		text += fmt.Sprintf("; %s close %d", child, number)
	}
	return text
}

// startWorker does what `CMD 9>&- &` does.
func (g *generator) startWorker(p *process) string {
	return g.forkWithoutDescriptors(p, p.name, g.newName(0))
}

// detach does what `(setsid CMD &)` does, with or without `9>&-`.
func (g *generator) detach(p *process) string {
	middle, service := g.newName(0), g.newName(1)
	start := g.fork(middle, service)
	if g.random.IntN(2) == 0 {
		start = g.forkWithoutDescriptors(p, middle, service)
	}
	return fmt.Sprintf("%s; %s; %s setsid; %s exit", g.fork(p.name, middle), start, service, middle)
}

// daemonize leaves the process's descriptors to a child.
func (g *generator) daemonize(p *process) string {
	return g.fork(p.name, g.newName(0)) + "; " + p.name + " exit"
}

// listenAndLeave polls, and then exits, execs or closes the descriptor, which a child still has.
func (g *generator) listenAndLeave(p *process) string {
	number := g.pickNumber(p)
	return fmt.Sprintf("%s poll %d pri; %s; %[1]s %[4]s", p.name, number, g.fork(p.name, g.newName(0)),
		g.pick("exit", "exit", "exec", fmt.Sprint("close ", number)))
}

func (g *generator) lockAndUnlock(p *process) string {
	call := g.call(p, g.pick("lockf", "ofd"))
	return fmt.Sprintf("%s ex %s; %[1]s %[3]s", call, g.pick("all", "0"), g.pick("un all", "un 0", "sh all"))
}

// openOutput opens the file a write-only, and then may move the descriptor and write to it.
func (g *generator) openOutput(p *process) string {
	text := p.name + " open 3 " + g.view + "a wronly,creat,trunc"
	number := g.pick("3", "3", "9", "9", "1")
	if number != "3" {
		text += fmt.Sprintf("; %s dup 3 %s; %[1]s close 3", p.name, number)
	}
	return text + g.pick("", "; "+p.name+" write "+number)
}

// startRival starts an unrelated process that reads the file a, shares its lock or waits for it.
func (g *generator) startRival(*process) string {
	name := g.newName(0)
	text := name + " start" + g.temper() + "; " + g.openAs(name, "3", "a")
	return text + g.pick("", "; "+name+" flock 3 ex", "; "+name+" flock 3 sh")
}
