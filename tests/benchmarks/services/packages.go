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
	"strings"
	"time"
)

// A packageClient is a program that locks keys in a loop. Its arguments are
//
//	DIR KEY TASKS SECONDS
//
// It prints "ready" and waits for a line of input. Each of its tasks then locks KEY, or a new key
// every time if KEY is empty. After SECONDS, it prints how many locks they took. It exits only at the
// end of its input, because an interpreter's exit would take the CPU from those that are still timed.
type packageClient struct {
	name    string
	command []string
}

type packageWorkload struct {
	name             string
	key              string
	processes, tasks int
}

var packageWorkloads = []packageWorkload{
	{name: "new keys, one at a time", processes: 1, tasks: 1},
	{name: "new keys, 32 at a time", processes: 1, tasks: 32},
	{name: "one key among 24 processes", key: "hot", processes: 24, tasks: 1},
}

// packageClients returns the clients that this machine can run. The first is the baseline.
func (o options) packageClients() []packageClient {
	sources := filepath.Join(o.checkout, "tests/benchmarks/services/clients")
	clients := []packageClient{
		{"bare alias", []string{"/proc/self/exe", "alias-client"}},
		{"Go", []string{"/proc/self/exe", "package-client"}},
		{"Python", []string{"python3", "-B", filepath.Join(sources, "keys.py")}},
		{"Node.js", []string{"node", filepath.Join(sources, "keys.cjs")}},
	}
	return slices.DeleteFunc(clients, func(c packageClient) bool {
		_, err := exec.LookPath(c.command[0])
		if err != nil {
			log.Printf("%s is left out: %v", c.name, err)
		}
		return err != nil
	})
}

// measurePackages compares the three packages with the alias that they wrap, and writes the results
// to packages.md.
func (o options) measurePackages(ctx context.Context) error {
	cluster := lockfsService(filepath.Join(o.bin, "lockfs"), topology{voters: nodeCount})
	return o.withServices(ctx, []*service{cluster}, func(running []*service) error {
		if len(running) == 0 { // -only excludes lockfs
			return nil
		}

		clients := o.packageClients()
		text := "Locks per second, and their share of the bare alias's rate.\n\n| workload |"
		for _, c := range clients {
			text += " " + c.name + " |"
		}
		text += "\n|---|" + strings.Repeat("--:|", len(clients)) + "\n"

		for _, w := range packageWorkloads {
			rates, err := o.measureRates(ctx, cluster, w, clients)
			if err != nil {
				return err
			}
			text += fmt.Sprintf("| %s | %s |", w.name, rates[0].format(formatNumber))
			for _, rate := range rates[1:] {
				text += fmt.Sprintf(" %s (%.2f) |", rate.format(formatNumber), rate.median()/rates[0].median())
			}
			text += "\n"
		}
		fmt.Print(text)
		return os.WriteFile(filepath.Join(o.out, "packages.md"), []byte(text), 0o644)
	})
}

// measureRates returns each client's locks per second. Every round starts with a different client.
func (o options) measureRates(ctx context.Context, cluster *service, w packageWorkload, clients []packageClient) ([]sample, error) {
	rounds := make([]sample, len(clients))
	for round := range max(o.rounds, 1) {
		for turn := range clients {
			i := (turn + round) % len(clients)
			if err := waitUntilIdle(ctx, o.idle); err != nil {
				return nil, err
			}
			rate, err := o.measureClient(ctx, cluster, w, clients[i])
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", clients[i].name, w.name, err)
			}
			rounds[i] = append(rounds[i], rate)
		}
	}
	return rounds, nil
}

// measureClient runs one round. The processes are spread over the hosts, beginning with the second,
// which is normally a follower.
func (o options) measureClient(ctx context.Context, cluster *service, w packageWorkload, c packageClient) (rate float64, err error) {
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
		address := cluster.addresses[(i+1)%len(cluster.addresses)]
		dir := filepath.Join(strings.TrimPrefix(address, "open:"), "keys")
		p := exec.CommandContext(ctx, c.command[0], c.command[1:]...)
		p.Args = append(p.Args, dir, w.key, fmt.Sprint(w.tasks), fmt.Sprint(o.duration.Seconds()))
		p.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(o.checkout, "fs/python"))
		p.Stderr = os.Stderr
		input, err := p.StdinPipe()
		if err != nil {
			return 0, err
		}
		inputs = append(inputs, input)
		pipe, err := p.StdoutPipe()
		if err != nil {
			return 0, err
		}
		if err := p.Start(); err != nil {
			return 0, err
		}
		processes = append(processes, p)

		output := bufio.NewReader(pipe)
		if _, err := output.ReadString('\n'); err != nil {
			return 0, fmt.Errorf("wait until the client is ready: %w", err)
		}
		outputs = append(outputs, output)
	}

	began := time.Now()
	for _, input := range inputs {
		if _, err := fmt.Fprintln(input); err != nil {
			return 0, fmt.Errorf("start the client: %w", err)
		}
	}
	total := 0
	for _, output := range outputs {
		var locks int
		if _, err := fmt.Fscanln(output, &locks); err != nil {
			return 0, fmt.Errorf("read the client's result: %w", err)
		}
		total += locks
	}
	return float64(total) / time.Since(began).Seconds(), nil
}
