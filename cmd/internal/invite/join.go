package invite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// JoinCommand returns `lockfs join`. After joining, the command calls printHosts to list the
// cluster's hosts, as seen by the daemon that uses dataDir.
func JoinCommand(printHosts func(cmd *cobra.Command, dataDir string) error) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join [FLAGS] [FILE]",
		Short: "join a cluster using an invitation",
		Long: `join reads an invitation from lockfs invite, from FILE or standard input. It checks that this host
and the cluster can reach each other, and stores the secret and the settings next to the daemon's
configuration file. It then enables and starts the service, waits until this host can grant locks,
and lists the hosts. If the host fails to become a member, join rolls back its changes. On a host
that is already a running member, it changes nothing.

If the host has its own files or locks, or belongs to another cluster, you must pass --reset. If
that cluster is to keep running, run lockfs leave here first: --reset does not remove this host from
it, so it may lose its quorum.

With --witness, this host provides the third vote for a two-host cluster: it votes and stores the
log, but mounts nothing. With --transient, it is disposable, like an autoscaled worker: it never
votes, and the cluster removes it once it is gone. A host stays a witness or transient when it joins
again, even with --reset. To change that, pass --reset with the other flag, --witness=false or
--transient=false.`,
		Example: "  " + pipeExample + `
  touch my.toml && lockfs join --no-start --config my.toml invitation`,
		Annotations: map[string]string{"exit": `  0    this host is a member; with --no-start, its settings were saved
  64   usage error or invalid setting
  65   the invitation is missing or invalid, the cluster rejects this host, or --reset is needed
  66   FILE, the configuration file or the data directory cannot be used
  69   the hosts cannot reach each other, a port is in use, or the service cannot be started
  73   the settings cannot be saved
  75   the address is not on this machine, or the daemon was not ready in time`},
		Args: func(_ *cobra.Command, args []string) error {
			if strings.Contains(strings.Join(args, " "), invitationPrefix+invitationFormat+":") {
				return &exit.Error{Op: "join", What: "an invitation cannot be passed as an argument, because other users could see it",
					Do: "pass it on standard input or in a file", Code: exit.Usage}
			}
			if len(args) > 1 {
				return exit.Usagef("join", "unexpected argument %q", args[1])
			}
			return nil
		},
	}

	j, f := &joiner{}, cmd.Flags()
	f.SortFlags = false
	address := f.String("address", "", "the `IP` address at which other hosts reach this one (default: the one it uses to reach them)")
	f.StringVar(&j.name, "name", "", "use `NAME` as this host's name (default: the hostname)")
	f.BoolVar(&j.witness, "witness", false, "join as a witness, which votes but has no mount")
	f.BoolVar(&j.transient, "transient", false, "join as a transient host, which the cluster removes once it is gone")
	f.BoolVar(&j.reset, "reset", false, "abandon this host's own tree or cluster; the old data is kept in the data directory as old-TIME")
	f.BoolVar(&j.noStart, "no-start", false, "only run the checks and save the settings, for a daemon not managed by systemd")
	f.DurationVar(&j.timeout, "timeout", time.Minute, "wait at most `DURATION` for the daemon")
	config := configFlag(f)

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		j.notes = cmd.ErrOrStderr()
		j.changesKind = j.reset && (f.Changed("witness") || f.Changed("transient"))
		j.address, err = parseAddress(*address)
		if err == nil {
			j.invitation, err = readInvitation(cmd, args)
		}
		if err == nil {
			err = j.run(cmd.Context(), config())
		}
		if err != nil || j.daemonInfo == nil {
			return commandError("join", err)
		}
		return printHosts(cmd, j.setup.DataDir)
	}
	return cmd
}

// maxInput limits how many bytes join reads in search of an invitation.
const maxInput = 1 << 20

// readInvitation reads the invitation from the FILE argument, or from standard input.
func readInvitation(cmd *cobra.Command, args []string) (v invitation, err error) {
	source, in := "", cmd.InOrStdin()
	if len(args) > 0 && args[0] != "-" {
		if source, err = input.Path(args[0]); err != nil {
			return v, exit.Usagef("join", "%q: %v", args[0], err)
		}
		file, err := os.Open(source)
		if err != nil {
			return v, &exit.Error{Path: source, What: errors.Unwrap(err).Error(), Code: exit.NoInput,
				Do: "the argument must be a file that contains the invitation; without a file: " + pipeExample}
		}
		defer file.Close()
		in = file
	}

	var text []byte
	if file, isFile := in.(*os.File); isFile && term.IsTerminal(int(file.Fd())) {
		text, err = readPasted(file, cmd.ErrOrStderr())
	} else {
		text, err = io.ReadAll(io.LimitReader(in, maxInput))
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return v, &exit.Error{Path: source, What: err.Error(), Code: exit.NoInput}
	}

	if v, err = parseInvitation(text); err != nil {
		return v, &exit.Error{Path: source, What: err.Error(), Code: exit.Refused}
	}
	return v, nil
}

// A joiner holds the state of one `lockfs join` invocation.
type joiner struct {
	invitation invitation
	address    netip.Addr // --address; zero if not given
	name       string     // --name; empty if not given
	witness    bool
	transient  bool
	reset      bool
	noStart    bool
	timeout    time.Duration
	notes      io.Writer
	// changesKind is true if this invocation decides anew what kind of host this is: ordinary,
	// witness or transient. The --witness and --transient flags then override what an earlier
	// `lockfs join` stored.
	changesKind bool

	setup      settings.Setup
	daemonInfo *daemon.Membership // latest response; nil if no daemon is running
	service    serviceState       // state before join changed anything
	// isMember means that the data directory already belongs to the inviting cluster, so
	// `lockfs join` keeps its contents.
	isMember bool
	// isWaiting means that the data directory belongs to a host that is still waiting to join.
	// `lockfs join` does not clear such a directory, because the cluster may admit the host at any
	// moment.
	isWaiting bool
	settings  map[string]string // to be stored
	changes   changeList
}

func (j *joiner) run(ctx context.Context, config string) (err error) {
	j.setup, err = settings.ReadSetup(config, "")
	if err != nil {
		return err
	}
	if j.setup.ConfigFile == "" {
		return &exit.Error{Path: settings.PackagedConfig, What: "there is no such configuration file", Code: exit.NoInput,
			Do: "install the package, or pass the daemon's --config FILE, which may be empty"}
	}

	lock, err := lockSettings(j.setup.ConfigFile)
	if err != nil {
		return err
	}
	defer lock.Close()

	// Reread the settings, which another invite or join may have changed before we got the lock.
	j.setup, err = settings.ReadSetup(config, "")
	if err != nil {
		return err
	}

	j.daemonInfo, err = queryMembership(j.setup.DataDir)
	if err != nil {
		return err
	}
	if !j.runsAsMember() {
		err = j.check(ctx)
	}

	// If the cluster admitted the waiting daemon while the checks ran, the checks may have mistaken
	// it for another host and failed. Query the daemon again, so that such a failure is ignored
	// below.
	if j.isWaiting && j.daemonInfo != nil {
		if now, _ := queryMembership(j.setup.DataDir); now != nil {
			j.daemonInfo = now
		}
	}

	switch {
	case j.runsAsMember() && j.witness && !j.daemonInfo.Witness:
		return &exit.Error{What: "this host is already a member of that cluster, but not as a witness", Code: exit.Refused,
			Do: "write witness = true into " + j.setup.ConfigFile + ", and restart the daemon"}
	case j.runsAsMember() && j.transient && j.daemonInfo.Setup.Value("transient") != "true":
		return &exit.Error{What: "this host is already a member of that cluster, but is not transient", Code: exit.Refused,
			Do: "write transient = true into " + j.setup.ConfigFile + ", and run lockfs reload"}
	case j.runsAsMember():
		j.note("this host is already a member of that cluster; nothing changed")
		return j.awaitReady(ctx, time.Time{})
	case err != nil:
		return err
	}

	ctx, stop := deferSignals(ctx)
	defer stop()
	return j.applyChanges(ctx)
}

// runsAsMember reports whether the running daemon is already a member of the inviting cluster,
// shares its secret, and is bound to an address that the machine still has.
func (j *joiner) runsAsMember() bool {
	m := j.daemonInfo
	if m == nil {
		return false
	}
	return j.isOwnCluster(*m) && j.invitation.sharesSecret(m.Secrets) && !settings.LacksAddress(m.Bind)
}

func (j *joiner) note(text string) { output.Linef(j.notes, "lockfs: join: %s", text) }

// applyChanges stores the settings, starts the systemd service, and waits until the daemon is ready
// to grant locks. On failure it rolls everything back, unless the cluster has already admitted this
// host.
func (j *joiner) applyChanges(ctx context.Context) error {
	if err := j.store(); err != nil {
		return j.changes.undo(err)
	}
	if j.noStart {
		j.reportChanges()
		command := "lockfs mount --config " + j.setup.ConfigFile
		if !j.isKind("witness", j.witness) {
			command += " MOUNTPOINT"
		}
		j.note("start the daemon to join: " + command)
		return nil
	}

	started := time.Now()
	if err := j.startService(); err != nil {
		return j.changes.undo(err)
	}
	err := j.awaitReady(ctx, started)
	if err != nil && !j.stopUnlessAdmitted() {
		return j.changes.undo(err)
	}

	j.reportChanges()
	if err != nil {
		return withNote(err, "this host is a member and keeps its settings; see systemctl status lockfs")
	}
	return nil
}

func (j *joiner) reportChanges() {
	for _, report := range j.changes.reports {
		j.note(report)
	}
}

// store stops the service, writes the secret and the settings, and moves any data from another
// cluster aside. It marks the emptied data directory, so that no daemon creates a cluster there.
func (j *joiner) store() error {
	if j.service.isRunning {
		if err := controlService("stop", "--job-mode=replace-irreversibly"); err != nil {
			return err
		}
		j.daemonInfo = nil
		j.changes.add("", func() error { return controlService("start", "--no-block") })
	}

	// Ignore read errors, so that a corrupt secret file is replaced.
	if secrets, _ := readSecrets(j.setup); !j.invitation.sharesSecret(secrets) {
		if err := j.changes.writeFile("the secret", secretFileOf(j.setup), j.invitation.Secrets.FileText(), 0o600); err != nil {
			return err
		}
	}
	if err := storeSettings(&j.changes, j.setup, j.settings); err != nil || j.isMember || j.isWaiting {
		return err
	}

	dir := j.setup.DataDir
	former, err := storage.SetAside(dir)
	if err != nil {
		return &exit.Error{Path: dir, What: err.Error(), Code: exit.NoInput, Err: err}
	}
	report := ""
	if former != "" {
		report = "moved the old data to " + former
	}
	j.changes.add(report, func() error { return storage.UndoSetAside(dir, former) })

	undoMark, err := storage.WriteJoinMark(dir, j.setup.ConfigFile)
	if err != nil {
		return &exit.Error{Path: dir, What: err.Error(), Code: exit.NoInput, Err: err}
	}
	j.changes.add("", undoMark)
	return nil
}

// startService enables the service and starts it, without waiting for the daemon.
func (j *joiner) startService() error {
	if !j.service.isEnabled {
		if err := controlService("enable"); err != nil {
			return err
		}
		j.changes.add("enabled "+unit, func() error { return controlService("disable") })
	}

	// This fails if systemd has not loaded the unit, in which case there is no failure to reset.
	_ = controlService("reset-failed")
	if err := controlService("start", "--no-block"); err != nil {
		return err
	}
	j.changes.add("started "+unit, func() error { return controlService("stop") })
	return nil
}

// awaitReady waits until the daemon has joined the cluster named in the invitation and is ready to
// grant locks.
//
// The started argument is when `lockfs join` started the systemd service, or zero if it was already
// running. If a newly started service fails, awaitReady returns the last error that it logged after
// that time.
func (j *joiner) awaitReady(ctx context.Context, started time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	for said := ""; ; time.Sleep(pollInterval) {
		waitsFor := "no daemon answers in " + j.setup.DataDir + "; the service must read " + j.setup.ConfigFile
		j.daemonInfo, _ = queryMembership(j.setup.DataDir) // errors mean that it is exiting
		switch m := j.daemonInfo; {
		case m == nil && !started.IsZero():
			if s, err := readService(); err == nil && s.hasFailed {
				return serviceFailure(started)
			}
		case m == nil:
		case m.Cluster != "" && m.Cluster != j.invitation.Cluster:
			return &exit.Error{What: "the service does not read " + j.setup.ConfigFile, Do: "pass its --config", Code: exit.Usage}
		case m.WaitsFor == "":
			return nil
		default:
			if waitsFor = m.WaitsFor; m.Refusal != "" && m.Refusal != said {
				said = m.Refusal
				j.note("waiting: " + said)
			}
		}
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return &exit.Error{What: fmt.Sprintf("not ready after %v: %s", j.timeout, waitsFor), Code: exit.TryLater}
		} else if ctx.Err() != nil {
			return &exit.Error{What: "interrupted", Code: exit.TryLater}
		}
	}
}

// stopUnlessAdmitted stops the lockfs systemd service unless the cluster has admitted this host,
// and reports whether the host was admitted. A running daemon could be admitted at any moment, so
// the final check is made after the service has stopped. If that check shows that the host was
// admitted, the service is started again.
func (j *joiner) stopUnlessAdmitted() bool {
	if j.daemonInfo != nil && j.daemonInfo.Cluster == j.invitation.Cluster {
		return true
	}
	if controlService("stop") != nil {
		return false // the rollback retries the stop and reports the error
	}
	id, _, err := storage.ReadStopped(j.setup.DataDir)
	if err != nil || id.Cluster != j.invitation.Cluster {
		return false
	}
	_ = controlService("start", "--no-block") // on failure, the caller points to systemctl status
	return true
}
