package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/lockd"
)

func drainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "drain [--end] [FLAGS]",
		Short: "let this host's holders finish before a restart, and refuse newcomers",
		Long: `drain prepares this host for a restart or a reboot. It refuses new lock requests with ENOLCK, lists
the holders that a stop of the daemon would terminate or tell, and returns when none is left. It
takes no lock away. You must be root or the daemon's user.

Holders and their descendants can still take locks, and any program can still write output, as with
echo or cp. Leaders step down, candidates wait, and lockfs run --once-per leaves its job to the
other hosts. Members stay registered.

The host keeps draining until its daemon restarts or you pass --end, even after a reload, a timeout
or Ctrl-C. To continue waiting, run drain again.`,
		Example: `  lockfs drain -w 30m && systemctl restart lockfs
  lockfs drain --end`,
		Args: argumentCount(0, 0, ""),
		Annotations: exitCodes("0   the host is drained; with --end, it serves newcomers",
			"1   holders remain after -n or -w, or the drain was ended meanwhile", "64  usage error",
			"65  no permission, or the daemon is shutting down",
			"69  no daemon responds, or it is too old to drain"),
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	shouldEnd := flags.Bool("end", false, "end the drain, and serve newcomers again")
	var waiting run.WaitFlags
	waiting.Register(flags)
	flags.Lookup("nonblock").Usage = "begin the drain and list the holders, without waiting for them"
	flags.Lookup("conflict-exit-code").Usage = "exit with `CODE` if holders remain after -n or -w"
	mount := mountFlag(flags)
	finder := newDaemonFinder("drain", flags)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *shouldEnd && (waiting.NoWait || waiting.Limit != 0) {
			return exit.Usagef("drain", "--end does not wait, so it takes neither -n nor -w")
		}
		daemon, err := finder.find(*mount)
		if err != nil {
			return err
		}
		status, err := daemon.status("drain")
		if err != nil {
			return err
		}
		warnIfCutOff(cmd, status)

		d := drainer{daemon: &daemon, printer: drainPrinter{out: cmd.OutOrStdout(), host: status.Get("host"), mount: daemon.mount}}
		if *shouldEnd {
			return d.end()
		}
		return d.drain(waiting)
	}
	return cmd
}

// drainPollInterval is how often `lockfs drain` asks for the holders. The daemon has no event for
// that, because a holder also stops counting when it writes, or when its listener exits.
const drainPollInterval = 200 * time.Millisecond

const stillDrainingAdvice = "the host keeps refusing newcomers; run lockfs drain to wait again, or lockfs drain --end"

// A drainer is one invocation of `lockfs drain`.
type drainer struct {
	daemon  *foundDaemon
	printer drainPrinter
}

// send executes the control command `drain ACTION`.
func (d *drainer) send(action string) (report lockd.DrainReport, err error) {
	answer, err := d.daemon.command("drain", "drain "+action)
	if err != nil {
		if strings.Contains(err.Error(), "no such command") {
			return report, exit.DaemonTooOld("drain", "")
		}
		return report, err
	}
	if err := json.Unmarshal([]byte(answer), &report); err != nil {
		return report, &exit.Error{Op: "drain", What: "cannot read the daemon's response: " + err.Error(), Code: exit.Software}
	}
	return report, nil
}

func (d *drainer) end() error {
	report, err := d.send("end")
	if err != nil {
		return err
	}
	if report.IsDraining {
		output.Linef(d.printer.out, "%s serves newcomers again", d.printer.host)
	} else {
		output.Linef(d.printer.out, "%s was not draining", d.printer.host)
	}
	return nil
}

// drain begins the drain, and waits until it is complete.
func (d *drainer) drain(waiting run.WaitFlags) error {
	defer adviseOnInterrupt()()
	started := time.Now()
	report, err := d.send("begin")
	if err == nil {
		d.printer.printBystanders(report)
	}

	wasEmpty := false
	for ; err == nil; report, err = d.send("status") {
		isEmpty := report.Holders.Count == 0
		isTimeUp := waiting.NoWait || (waiting.Limit != 0 && time.Since(started) >= waiting.Limit)
		switch {
		case !report.IsDraining:
			return &exit.Error{Op: "drain", What: "not drained, because a restart or lockfs drain --end has ended the drain", Code: exit.Busy}
		case isEmpty && wasEmpty:
			d.printer.printList("these files stay open for writing, and a stop discards what has not been committed:", report.Writers)
			output.Linef(d.printer.out, "%s is drained", d.printer.host)
			return nil
		case isEmpty:
			// Look again. A search of /proc misses a holder whose open(2) is just returning, or that
			// forks and exits meanwhile.
		case isTimeUp:
			d.printer.printHolders(report.Holders)
			exit.Report(os.Stderr, &exit.Error{Op: "drain", What: "not drained yet", Do: stillDrainingAdvice})
			return exit.Status(waiting.ConflictCode)
		}
		wasEmpty = isEmpty
		if !isEmpty {
			d.printer.printProgress(report.Holders)
		}
		time.Sleep(drainPollInterval)
	}
	return err
}

// adviseOnInterrupt makes a termination signal say that the drain continues, until stop is called.
// The process still dies of the signal, so that a script stops too.
func adviseOnInterrupt() (stop func()) {
	signals := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{unix.SIGINT, unix.SIGTERM} {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	go func() {
		sig, isReceived := <-signals
		if !isReceived {
			return
		}
		signal.Reset(sig)
		fmt.Fprintln(os.Stderr, "lockfs: drain: interrupted; "+stillDrainingAdvice)
		_ = unix.Kill(os.Getpid(), sig.(unix.Signal)) // a process can always signal itself
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
	}
}
