package discovery

import (
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
)

// The kernel gives a process's orphans and signals to its main thread, even if that is waiting for a
// frozen daemon and so cannot handle them. We reserve that thread for supervise.ReapOrphansDuring. Only
// an init function is sure to run on it.
func init() {
	if len(os.Args) > 1 && (os.Args[1] == "register" || os.Args[1] == "watch") {
		runtime.LockOSThread()
	}
}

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

	isMain    bool // in a service, we stand in for it
	isRetried bool // it runs again after a failure, so it must leave nothing behind then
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

// start runs the program in our process group, with our standard output and standard error. If its
// processes must be terminated, they get grace between SIGTERM and SIGKILL.
func (p *program) start(stdin *os.File, grace time.Duration) (*supervise.Child, error) {
	child, err := supervise.Start(supervise.Command{
		Binary: p.binary, Argv: p.argv, Stdin: stdin, Stdout: os.Stdout, Stderr: os.Stderr, SharesGroup: true, Grace: grace,
		IsMain: p.isMain, TerminatesChildrenOnFailure: p.isRetried,
	})
	if err != nil {
		return nil, &exit.Error{Op: p.op, Path: p.argv[0], What: "cannot be executed: " + err.Error(), Code: exit.Unavailable}
	}
	return child, nil
}
