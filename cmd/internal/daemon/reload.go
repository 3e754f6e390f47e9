package daemon

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
)

// reloadTimeout limits how long the new daemon may take to become ready.
const reloadTimeout = takeover.LoadTimeout + 30*time.Second

// reloadRequest asks the daemon to start the installed program and hand over to it.
type reloadRequest struct{}

// reloadResponse is the result of a reload.
type reloadResponse struct {
	Failed string // the error message; empty on success
	Code   int    // the exit code for Failed
	Text   string // what to print on success
	// Restarts is true if the daemon restarts instead of handing over. The connection then closes
	// once the old process has stopped.
	Restarts bool
}

// reload handles a reloadRequest. It starts the installed program with this daemon's arguments,
// waits for it to take over, and sends the result on c.
func (d *daemon) reload(c *socket.Conn) {
	if d.o.TakeOver == settings.TakeOverIfRunning {
		_ = c.Send(reloadResponse{Code: exit.Unavailable, Failed: "the daemon runs with --take-over=if-running, so a new daemon would die with its container; " +
			"start a new container instead"}) // the client may have exited
		return
	}

	// The error can be ignored: if SetDeadline fails, so does Send.
	_ = c.SetDeadline(time.Now().Add(reloadTimeout + requestTimeout))
	responseSent := make(chan struct{})
	if a := d.reloadWhileWaiting(responseSent); a != nil {
		err := c.Send(a)
		close(responseSent)
		if err == nil && a.Restarts {
			_ = c.Receive(&struct{}{}) // keeps the connection open until the exec closes it
		}
		return
	}

	d.reloads.Add(1)
	defer d.reloads.Done()
	text, code, err := d.startSuccessor()
	a := reloadResponse{Text: text, Code: code}
	if err != nil {
		a.Failed = err.Error()
		if !d.handoverSource.IsCommitted() && !strings.Contains(a.Failed, stillRunningText) {
			a.Failed += "; " + stillRunningText
		}
	}
	if err := c.Send(a); err != nil {
		d.log.Warn("cannot reply to lockfs reload", "err", err)
	}
}

// startSuccessor starts a new daemon from the currently installed lockfs binary, and waits until it
// is serving or has exited. On success, it returns what the new daemon printed while starting. On
// failure, it returns an exit code and an error.
func (d *daemon) startSuccessor() (text string, code int, err error) {
	d.startingSuccessors.Add(1)
	defer d.startingSuccessors.Add(-1)
	program, err := ownProgram()
	if err != nil {
		return "", exit.OS, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return "", exit.OS, err
	}
	defer r.Close()

	next := exec.Command(program, withFlag(os.Args[1:], "--take-over")...)
	next.Stdout, next.Stderr = w, os.Stderr
	next.Env = AwaitedEnvironment()
	err = next.Start()
	w.Close()
	if err != nil {
		var of *os.PathError
		if errors.As(err, &of) {
			err = of.Err
		}
		return "", exit.NoInput, fmt.Errorf("cannot start %s: %w", program, err)
	}

	var lines []string
	_ = r.SetReadDeadline(time.Now().Add(reloadTimeout)) // pipes support deadlines
	in := bufio.NewScanner(r)
	for in.Scan() {
		if in.Text() == readyLine {
			return strings.Join(lines, "\n"), 0, nil
		}
		lines = append(lines, in.Text())
	}

	if in.Err() != nil {
		if !d.handoverSource.IsCommitted() {
			_ = next.Process.Kill() // it may have exited, or be stuck where it handles no signals
		}
		go func() { _ = next.Wait() }()
		return "", exit.Unavailable, fmt.Errorf("the program %s is not ready: %w", program, in.Err())
	}

	err = next.Wait()
	if text = strings.TrimPrefix(strings.Join(lines, "\n"), "lockfs: "); text == "" {
		text = "the program " + program + " exited before it was ready"
		if err != nil {
			text += ": " + err.Error()
		}
		text += "; see the daemon's log"
	}
	if code = next.ProcessState.ExitCode(); code <= 0 { // it was killed, or is not lockfs
		code = exit.Unavailable
	}
	return "", code, errors.New(text)
}

// withFlag returns a command line with the given flag added after the other flags. It removes any
// earlier use of the same flag.
func withFlag(args []string, flag string) []string {
	end := slices.Index(args, "--")
	if end < 0 {
		end = len(args)
	}
	name, _, _ := strings.Cut(flag, "=")
	others := slices.DeleteFunc(slices.Clone(args[:end]), func(arg string) bool { return arg == name || strings.HasPrefix(arg, name+"=") })
	return slices.Concat(others, []string{flag}, args[end:])
}

// ReloadCommand returns `lockfs reload`.
func ReloadCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reload [FLAGS]",
		Short: "switch the running daemon to the installed version without losing locks",
		Long: `reload replaces this host's daemon with the installed version of lockfs. Open files, locks and
waiting requests are preserved, so processes notice only a pause, and reload prints how long it
lasted. The new daemon inherits the old one's arguments and rereads its configuration file. If it
cannot start, a setting is unusable, or there is no quorum, the old daemon keeps running and reload
reports why.

A daemon that is still waiting for its cluster is restarted with the new settings. In that case,
reload returns without waiting, whereas systemctl reload blocks and then has no effect.

reload locates the daemon through its data directory.`,
		Example: `  lockfs reload
  lockfs reload --config /etc/lockfs/lockfs.toml`,
		Annotations: map[string]string{"exit": `  0    the new daemon is serving, or is starting in place of one that was waiting
  64   invalid command line, environment or configuration file
  65   the versions are too far apart, or the cluster would reject the new settings
  66   the program, the data directory, a certificate or a key cannot be used
  69   no daemon responds, a port is in use, or the new one could not take over
  75   a configured address is not on this machine, or a name does not resolve`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usagef("reload", "%q: this command takes no arguments", args[0])
			}
			return nil
		},
	}

	data := settings.DataDirFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		dir, err := data()
		if err != nil {
			return err
		}
		text, err := Reload(dir)
		if err != nil {
			return err
		}
		fmt.Fprintln(cmd.OutOrStdout(), text)
		return nil
	}
	return cmd
}

// Reload asks the daemon that uses the data directory dir to hand over to the installed program. It
// returns the new daemon's output.
func Reload(dir string) (string, error) {
	c, err := socket.Dial(dir)
	if errors.Is(err, os.ErrPermission) {
		return "", &exit.Error{Op: "reload", Path: dir, What: "no permission", Do: "run it as root or as the daemon's user", Code: exit.Unavailable}
	}
	if needsRoot := settings.CheckNeedsRoot("reload", dir); needsRoot != nil && errors.Is(err, socket.ErrNoDaemon) {
		return "", needsRoot
	}
	if err != nil {
		return "", &exit.Error{Op: "reload", Path: dir, What: err.Error(),
			Do: "pass the daemon's --data-dir or --config; if another reload is in progress, try again", Code: exit.Unavailable}
	}

	defer c.Close()
	// The error can be ignored: if SetDeadline fails, so does Send.
	_ = c.SetDeadline(time.Now().Add(reloadTimeout + requestTimeout))
	var a reloadResponse
	if err = c.Send(request{Reload: &reloadRequest{}}); err == nil {
		err = c.Receive(&a)
	}
	if err != nil {
		return "", &exit.Error{Op: "reload", What: "the daemon is not responding: " + err.Error(), Do: "see its log", Code: exit.Unavailable}
	}

	if a.Failed != "" {
		return "", &exit.Error{Op: "reload", What: a.Failed, Code: max(a.Code, 1)}
	}
	if a.Restarts {
		_ = c.Receive(&struct{}{}) // wait, so that the next command cannot reach the old daemon
	}
	return a.Text, nil
}
