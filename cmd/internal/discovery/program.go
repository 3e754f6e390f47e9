package discovery

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// splitArguments checks that the named arguments, and no others, precede "--". It returns the
// command that follows, or nil if there is no "--".
func splitArguments(cmd *cobra.Command, args []string, names ...string) (argv []string, err error) {
	own := args
	if dash := cmd.ArgsLenAtDash(); dash >= 0 {
		own, argv = args[:dash], args[dash:]
		if len(argv) == 0 {
			return nil, exit.Usagef(cmd.Name(), "CMD is missing after --")
		}
	}
	for i, name := range names {
		// An empty argument usually comes from an unset shell variable.
		if i >= len(own) || own[i] == "" {
			return nil, exit.Usagef(cmd.Name(), "%s is missing", name)
		}
	}
	if len(own) > len(names) {
		return nil, exit.Usagef(cmd.Name(), "unexpected argument %q: a command must follow --", own[len(names)])
	}
	return argv, nil
}

// A program is the user's command.
type program struct {
	op     string // "register" or "watch"
	binary string
	argv   []string
}

func findProgram(op string, argv []string) (*program, error) {
	binary, err := exec.LookPath(argv[0])
	if err != nil && !errors.Is(err, exec.ErrDot) {
		e := &exit.Error{Op: op, Path: argv[0], What: "cannot be executed", Do: "check the name and its permissions", Code: exit.Unavailable}
		if !strings.Contains(argv[0], "/") {
			e.Do = "$PATH has no program with that name, so give its full path"
		}
		return nil, e
	}
	return &program{op: op, binary: binary, argv: argv}, nil
}

// A child is a program that has been started.
type child struct {
	process *os.Process
	exited  chan int // receives the exit code, or 128+N after signal N
}

// start runs the program in our process group, with our standard output and standard error. Like
// `lockfs run`, it passes a script without a #! line to /bin/sh.
func (p *program) start(stdin *os.File) (*child, error) {
	attributes := &os.ProcAttr{Files: []*os.File{stdin, os.Stdout, os.Stderr}}
	process, err := os.StartProcess(p.binary, p.argv, attributes)
	if errors.Is(err, syscall.ENOEXEC) {
		process, err = os.StartProcess("/bin/sh", append([]string{"/bin/sh", p.binary}, p.argv[1:]...), attributes)
	}
	if err != nil {
		return nil, &exit.Error{Op: p.op, Path: p.argv[0], What: "cannot be executed: " + causeOf(err).Error(), Code: exit.Unavailable}
	}

	c := &child{process: process, exited: make(chan int, 1)}
	go func() { c.exited <- awaitExitCode(process) }()
	return c, nil
}

func awaitExitCode(process *os.Process) int {
	state, err := process.Wait()
	if err != nil {
		return exit.OS
	}
	if status := state.Sys().(syscall.WaitStatus); status.Signaled() {
		return 128 + int(status.Signal())
	}
	return state.ExitCode()
}

// signal ignores errors, because the child may have exited.
func (c *child) signal(sig os.Signal) { _ = c.process.Signal(sig) }
