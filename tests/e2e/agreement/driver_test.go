package agreement

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// A setup says where the actors run: all in one process, or each in its own.
type setup struct {
	mounts    []string // by host; none for a stand-in
	processes []process
}

type process struct {
	language string
	host     int
}

func (s setup) isStandIn() bool             { return len(s.mounts) == 0 }
func (s setup) hasSeveralHosts() bool       { return len(s.mounts) > 1 }
func (s setup) processOf(actor int) int     { return (actor - 1) % len(s.processes) }
func (s setup) languageOf(actor int) string { return s.processes[s.processOf(actor)].language }

func (s setup) actorsIn(process int) (actors []int) {
	for actor := 1; actor <= actorCount; actor++ {
		if s.processOf(actor) == process {
			actors = append(actors, actor)
		}
	}
	return actors
}

func (s setup) processName(index int) string {
	return fmt.Sprintf("%s-%d", s.processes[index].language, index+1)
}

func (s setup) hostName(host int) string {
	if s.isStandIn() {
		name, _ := os.Hostname() // without it, the facts about holders are wrong
		return name
	}
	return harness.HostName(host)
}

func (s setup) String() string {
	var parts []string
	for i, p := range s.processes {
		parts = append(parts, s.processName(i)+" on host "+s.hostName(p.host))
	}
	return strings.Join(parts, ", ")
}

// A driver is a program that reads steps, and answers each with a line of JSON. It starts a call
// without waiting for its end. Besides the steps of a scenario, it knows these commands:
//
//	open     starts a scenario with the given actors, in DIRECTORY/keys and DIRECTORY-slots
//	report   answers with its reportedFacts, including those of the given keys
//	close    cancels all calls, and waits until the actors have left their blocks
type driver struct {
	process
	name    string
	cmd     *exec.Cmd
	input   io.Writer
	output  *os.File
	answers *json.Decoder
}

func startDriver(name string, p process, command []string) (*driver, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../fs/python")
	cmd.Stderr = os.Stderr
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return &driver{process: p, name: name, cmd: cmd, input: input, output: output.(*os.File), answers: json.NewDecoder(output)}, nil
}

func (d *driver) ask(s step) (reportedFacts, error) {
	var facts reportedFacts
	err := errors.Join(
		d.output.SetReadDeadline(time.Now().Add(2*fullPatience)),
		json.NewEncoder(d.input).Encode(s),
		d.answers.Decode(&facts),
	)
	if err != nil {
		return nil, fmt.Errorf("%s did not answer %q: %w", d.name, s, err)
	}
	return facts, nil
}

// stop does not wait, because a process cannot exit while its daemon hangs.
func (d *driver) stop() {
	_ = d.cmd.Process.Kill()
	go func() { _ = d.cmd.Wait() }()
}

// serveSteps is the main loop of a driver that is written in Go.
func serveSteps(handle func(step) reportedFacts) int {
	for input := json.NewDecoder(os.Stdin); ; {
		var s step
		if input.Decode(&s) != nil || json.NewEncoder(os.Stdout).Encode(handle(s)) != nil {
			return 0 // the test has ended
		}
	}
}

// must ends a driver after an error that no scenario expects.
func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}
