package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A packageClient is a program that locks keys in a loop. Its arguments are
//
//	ADDRESS KEY TASKS SECONDS RATE HOLD
//
// For lockfs, the address is a directory.
//
// It prints "ready" and waits for a line of input. Each of its tasks then locks KEY, or a new key
// every time if KEY is empty. After SECONDS, it prints how many locks they took. It exits only at the
// end of its input, because an interpreter's exit would take the CPU from those that are still timed.
//
// Each lock is held for HOLD seconds. Unless RATE is 0, the tasks make that many requests per second
// together, at random times, and the count is followed by each request's wait in microseconds. A wait
// starts when the request was due, if its task was still busy then.
type packageClient struct {
	name    string
	service *service
	command []string
}

type packageWorkload struct {
	name             string
	key              string
	processes, tasks int
	rate             int // requests per second; 0 means as fast as possible
	hold             time.Duration
}

var newKeyWorkloads = []packageWorkload{
	{name: "new keys, one at a time", processes: 1, tasks: 1},
	{name: "new keys, 32 at a time", processes: 1, tasks: 32},
	{name: "new keys, 256 at a time", processes: 1, tasks: 256},
}

var packageWorkloads = slices.Concat(newKeyWorkloads, []packageWorkload{
	{name: "one key among 24 processes", key: "hot", processes: 24, tasks: 1},
	{name: "100 slots, each held for 0.1 s", key: semaphoreKey, processes: 3, tasks: 48, hold: 100 * time.Millisecond},
})

// semaphoreKey makes the Python client take a slot of a semaphore instead of a key.
const semaphoreKey = "semaphore"

func (w packageWorkload) suits(c packageClient) bool {
	switch w.key {
	case "":
		return true
	case semaphoreKey:
		return c.name == "Python: lockfs" || c.name == "Python: kazoo"
	}
	if strings.HasPrefix(c.name, "Java:") {
		return false // two dozen JVMs would measure their JIT compilers
	}
	return c.service.Kind == ownService // most others have no queue, so one process would keep the lock
}

// curatorClasspath names Debian's JAR file, which refers to those that it needs, and a logger that is
// silent.
const curatorClasspath = "/usr/share/java/slf4j-nop.jar:/usr/share/java/curator-recipes.jar"

// A Java client is a new JVM in each round. It warms up for a fifth of the time that ZooKeeper does.
const clientWarmUpDivisor = 5

// packageClients returns our clients, each followed by the usual ones of other services in the same
// language.
func (o options) packageClients(t topology) []packageClient {
	sources := filepath.Join(o.checkout, "tests/benchmarks/services/clients")
	python := func(library string) []string { // Debian's libraries need Debian's interpreter
		return []string{"/usr/bin/python3", "-B", filepath.Join(sources, "keys.py"), library}
	}
	node := func(library string) []string { return []string{"node", filepath.Join(sources, "keys.cjs"), library} }
	java := func(library string) []string { // run.sh compiles the client
		classes := filepath.Join(o.bin, "java") + ":" + curatorClasspath
		warmUpTime := o.warmUpTime / clientWarmUpDivisor
		return []string{"java", "-cp", classes, "Keys", library, fmt.Sprint(warmUpTime.Seconds())}
	}

	own := lockfsService(filepath.Join(o.bin, "lockfs"), t)
	etcd := &etcdCluster{topology: t}
	zk := zookeeper(t)
	return []packageClient{
		{"bare alias", own, []string{"/proc/self/exe", "alias-client"}},
		{"Go: lockfs", own, []string{"/proc/self/exe", "package-client"}},
		{"Python: lockfs", own, python("lockfs")},
		{"Python: redis-py", redisDurable(t), python("redis-py")},
		{"Python: kazoo", zk, python("kazoo")},
		{"Node.js: lockfs", own, node("lockfs")},
		{"Node.js: redlock", redlock(t), node("redlock")},
		{"Node.js: etcd3", etcd.mutexService(), node("etcd3")},
		{"Java: lockfs", own, java("lockfs")},
		{"Java: Curator", zk, java("curator")},
	}
}

// measurePackages compares our packages with the alias that they wrap and with the clients of
// other services, and writes the results to packages.md.
func (o options) measurePackages(ctx context.Context, t topology, workloads []packageWorkload) error {
	var clients []packageClient
	var needed []*service
	for _, c := range o.packageClients(t) {
		if _, err := exec.LookPath(c.command[0]); err != nil {
			log.Printf("%s is left out: %v", c.name, err)
			continue
		}
		clients = append(clients, c)
		if !slices.Contains(needed, c.service) {
			needed = append(needed, c.service)
		}
	}

	return o.withServices(ctx, needed, func(running []*service) error {
		for _, s := range running {
			if err := o.warmUp(ctx, s); err != nil {
				return err
			}
		}
		clients = slices.DeleteFunc(clients, func(c packageClient) bool { return !slices.Contains(running, c.service) })
		text, err := o.measurePackageTable(ctx, clients, workloads)
		if err != nil {
			return err
		}
		arrivals, err := o.measureArrivalTable(ctx, clients)
		if err != nil {
			return err
		}
		text += "\n" + arrivals
		fmt.Print(text)
		return os.WriteFile(filepath.Join(o.out, "packages.md"), []byte(text), 0o644)
	})
}

// measurePackageTable returns a table with a row for each client and a column for each workload.
func (o options) measurePackageTable(ctx context.Context, clients []packageClient, workloads []packageWorkload) (string, error) {
	text := "Locks per second. In parentheses: our package's rate, divided by that client's.\n\n| client |"
	cells := make([]string, len(clients))
	for _, w := range workloads {
		text += " " + w.name + " |"
		rounds, err := o.measureRounds(ctx, w, clients)
		if err != nil {
			return "", err
		}

		var ownRate float64
		for i := range clients {
			rate := sampleOfRounds(rounds[i], func(r clientRound) float64 { return r.rate })
			switch {
			case len(rate) == 0:
				cells[i] += " |"
			case clients[i].service.Kind == ownService:
				ownRate = rate.median()
				cells[i] += fmt.Sprintf(" %s |", rate.format(formatNumber))
			default:
				cells[i] += fmt.Sprintf(" %s (%.2f) |", rate.format(formatNumber), ownRate/rate.median())
			}
		}
	}

	text += "\n|---|" + strings.Repeat("--:|", len(workloads)) + "\n"
	for i, c := range clients {
		text += "| " + c.name + " |" + cells[i] + "\n"
	}
	return text, nil
}

// A clientRound is the result of one round of one client.
type clientRound struct {
	rate       float64   // locks per second
	cpuPerLock float64   // in nanoseconds, of the client and the servers together
	waits      []float64 // in nanoseconds, sorted; only for a workload with a rate
}

func sampleOfRounds(rounds []clientRound, figure func(clientRound) float64) (s sample) {
	for _, r := range rounds {
		s = append(s, figure(r))
	}
	return s
}

// measureRounds returns the rounds of each client. Every round starts with a different client.
func (o options) measureRounds(ctx context.Context, w packageWorkload, clients []packageClient) ([][]clientRound, error) {
	rounds := make([][]clientRound, len(clients))
	for round := range max(o.rounds, 1) {
		for turn := range clients {
			i := (turn + round) % len(clients)
			if !w.suits(clients[i]) {
				continue
			}
			if err := waitUntilIdle(ctx, o.idle); err != nil {
				return nil, err
			}
			result, err := o.measureClient(ctx, w, clients[i])
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", clients[i].name, w.name, err)
			}
			rounds[i] = append(rounds[i], result)
		}
	}
	return rounds, nil
}

// measureClient runs one round. The processes are spread over the hosts, beginning with the second,
// which is normally a follower.
func (o options) measureClient(ctx context.Context, w packageWorkload, c packageClient) (_ clientRound, err error) {
	ctx, cancel := context.WithTimeout(ctx, o.duration+5*time.Minute)
	defer cancel()
	var inputs []io.WriteCloser
	var processes []*exec.Cmd
	defer func() {
		for _, input := range inputs {
			_ = input.Close()
		}
		for _, p := range processes {
			err = errors.Join(err, p.Wait())
		}
	}()

	var outputs []*bufio.Reader
	for i := range w.processes {
		address := c.service.addresses[(i+1)%len(c.service.addresses)]
		if c.service.Kind == ownService {
			address = filepath.Join(strings.TrimPrefix(address, "open:"), "keys")
		}
		p := exec.CommandContext(ctx, c.command[0], c.command[1:]...)
		p.Args = append(p.Args, address, w.key, fmt.Sprint(w.tasks), fmt.Sprint(o.duration.Seconds()), fmt.Sprint(w.rate), fmt.Sprint(w.hold.Seconds()))
		p.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(o.checkout, "fs/python"), "NODE_PATH="+filepath.Join(o.bin, "node_modules"))
		p.Stderr = os.Stderr
		input, err := p.StdinPipe()
		if err != nil {
			return clientRound{}, err
		}
		inputs = append(inputs, input)
		pipe, err := p.StdoutPipe()
		if err != nil {
			return clientRound{}, err
		}
		if err := p.Start(); err != nil {
			return clientRound{}, err
		}
		processes = append(processes, p)

		output := bufio.NewReader(pipe)
		if _, err := output.ReadString('\n'); err != nil {
			return clientRound{}, fmt.Errorf("wait until the client is ready: %w", err)
		}
		outputs = append(outputs, output)
	}

	measured := slices.Clone(processes)
	for _, s := range c.service.servers {
		measured = append(measured, s.cmd)
	}
	return timeClients(inputs, outputs, measured)
}

// timeClients starts clients that are ready, and reads their results.
func timeClients(inputs []io.WriteCloser, outputs []*bufio.Reader, measured []*exec.Cmd) (r clientRound, _ error) {
	cpuBefore, err := readCPUTime(measured)
	if err != nil {
		return r, err
	}
	began := time.Now()
	for _, input := range inputs {
		if _, err := fmt.Fprintln(input); err != nil {
			return r, fmt.Errorf("start the client: %w", err)
		}
	}

	total := 0.0
	for _, output := range outputs {
		numbers, err := readNumbers(output)
		if err != nil {
			return r, fmt.Errorf("read the client's result: %w", err)
		}
		total += numbers[0]
		for _, wait := range numbers[1:] {
			r.waits = append(r.waits, wait*float64(time.Microsecond))
		}
	}
	r.rate = total / time.Since(began).Seconds()
	slices.Sort(r.waits)

	cpuAfter, err := readCPUTime(measured)
	r.cpuPerLock = float64(cpuAfter-cpuBefore) / total
	return r, err
}

// readNumbers reads a line of at least one number.
func readNumbers(output *bufio.Reader) (numbers []float64, _ error) {
	line, err := output.ReadString('\n')
	if err != nil {
		return nil, err
	}
	for word := range strings.SplitSeq(strings.TrimSpace(line), " ") {
		number, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, number)
	}
	return numbers, nil
}
