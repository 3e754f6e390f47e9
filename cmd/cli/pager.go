package cli

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"

	"golang.org/x/term"
)

// printPaged prints text. On a terminal, it uses $PAGER, or less(1) if PAGER is unset. It prints
// the text directly if the pager cannot be started.
func printPaged(w io.Writer, text string) error {
	command, isSet := os.LookupEnv("PAGER")
	if !isSet {
		command = "command -v less >/dev/null || exit 127; exec less"
	}
	out, isFile := w.(*os.File)
	isTerminal := isFile && term.IsTerminal(int(out.Fd())) && os.Getenv("TERM") != "dumb"
	if isTerminal && strings.TrimSpace(command) != "" && runPager(command, out, text) {
		return nil
	}
	_, err := io.WriteString(w, text)
	return err
}

// runPager pipes text into a shell command, and reports whether the command could be started.
func runPager(command string, out *os.File, text string) bool {
	pager := exec.Command("/bin/sh", "-c", command)
	pager.Stdin = strings.NewReader(text)
	pager.Stdout = out
	pager.Stderr = os.Stderr
	if _, isSet := os.LookupEnv("LESS"); !isSet {
		pager.Env = append(os.Environ(), "LESS=FX") // exit if the text fits, and leave it on the screen
	}
	// Leave Ctrl-C to the pager. If this process exited, the shell and the pager would compete for
	// keyboard input.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	defer signal.Stop(interrupts)

	const notExecutable, notFound = 126, 127
	err := pager.Run()
	if exited := (*exec.ExitError)(nil); errors.As(err, &exited) {
		return exited.ExitCode() != notExecutable && exited.ExitCode() != notFound
	}
	return err == nil
}
