package invite

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// Command returns `lockfs invite`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "invite [FLAGS]",
		Short: "print an invitation for another host to join this cluster",
		Long: `invite prints an invitation for lockfs join: one line containing the cluster's secret, its ID and
some of its addresses. You can run it on any member. An invitation works for any number of hosts
until the secret is changed. It grants full control of the cluster, so pass it through a pipe or a
private file. If you redirect it to a file on this machine, invite makes that file private.

On a standalone host, the first invite prepares the daemon for clustering. It generates the secret,
picks this machine's address, stores both next to the daemon's configuration file, and reloads the
daemon. The tree and its locks are preserved.`,
		Example: "  " + pipeExample + `
  lockfs invite --address 10.0.0.1 > invitation`,
		Annotations: map[string]string{"exit": `  0    success
  64   usage error, invalid setting, or --address is required because there are several addresses
  65   the cluster has no secret and invite cannot add one, or you have no access to the daemon
  66   the secret cannot be read
  69   no daemon is ready, or a port is in use
  73   the settings cannot be saved, or the output cannot be made private
  75   the address is not on this machine`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usagef("invite", "%q: this command takes no arguments; one invitation works for all hosts", args[0])
			}
			return nil
		},
	}
	cmd.Flags().SortFlags = false
	address := cmd.Flags().String("address", "", "the `IP` address at which other hosts reach this one (default: this machine's only address)")
	config := configFlag(cmd.Flags())
	dataDir := cmd.Flags().String("data-dir", "", "use the daemon whose data directory is `DIR` (default: same as lockfs mount)")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ip, err := parseAddress(*address)
		if err != nil {
			return commandError("invite", err)
		}
		if err := output.MakePrivate(cmd.OutOrStdout()); err != nil {
			return &exit.Error{Op: "invite", What: err.Error(), Code: exit.NoCreate}
		}
		setup, err := settings.ReadSetup(config(), *dataDir)
		if err != nil {
			return commandError("invite", err)
		}
		i := &inviter{dataDir: setup.DataDir, configFile: setup.ConfigFile, address: ip, notes: cmd.ErrOrStderr()}
		return commandError("invite", i.run(cmd.Context(), cmd.OutOrStdout()))
	}
	return cmd
}

// An inviter holds the state of one `lockfs invite` invocation.
type inviter struct {
	dataDir    string
	configFile string     // empty if none was given or found
	address    netip.Addr // --address; zero if not given
	notes      io.Writer
	changes    changeList
}

// readyTimeout is how long invite waits for a daemon that has just started or been reloaded.
const readyTimeout = 30 * time.Second

func (i *inviter) run(ctx context.Context, out io.Writer) error {
	if i.configFile != "" {
		lock, err := lockSettings(i.configFile)
		if err != nil {
			return err
		}
		defer lock.Close()
	}

	m, err := i.awaitDaemon(ctx)
	if err != nil {
		return err
	}
	if err := checkCanInvite(m); err != nil {
		return err
	}
	if i.mustOpenCluster(m) {
		if m, err = i.openCluster(ctx, m); err != nil {
			return err
		}
	}

	line, err := invitation{
		Cluster: m.Cluster, Secrets: m.Secrets, Hosts: m.Peers[:min(len(m.Peers), maxInvitingHosts)], Level: m.Level, Version: daemon.Version,
	}.line()
	if err == nil {
		_, err = fmt.Fprintln(out, line)
	}
	return err
}

// awaitDaemon waits up to readyTimeout for the daemon to become ready, and returns its membership
// information.
func (i *inviter) awaitDaemon(ctx context.Context) (*daemon.Membership, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for {
		m, err := queryMembership(i.dataDir)
		switch {
		case err != nil:
			return nil, err
		case m == nil:
			return nil, &exit.Error{Path: i.dataDir, What: "no daemon is listening there", Code: exit.Unavailable,
				Do: "use sudo for root's daemon; start it with systemctl enable --now lockfs, or pass its --config or --data-dir"}
		case m.WaitsFor == "":
			return m, nil
		case m.Cluster == "" || ctx.Err() != nil:
			return nil, &exit.Error{What: "the daemon is not ready: " + m.WaitsFor, Code: exit.Unavailable}
		}
		time.Sleep(pollInterval)
	}
}

// checkCanInvite returns an error if the cluster has no secret yet and this host cannot safely add
// one by itself.
func checkCanInvite(m *daemon.Membership) error {
	switch {
	case slices.Contains(m.Secrets, cert.OwnCertificates):
		return &exit.Error{What: "this cluster is moving from its own certificates to a secret",
			Do: "finish that first: remove the \"certificates\" line from the secret file", Code: exit.Refused}
	case m.Secrets != nil:
		return nil
	case m.HasOwnCertificates:
		return &exit.Error{What: "this cluster has certificates of its own, and no secret", Code: exit.Refused,
			Do: `make a certificate for the new host with lockfs cert host, or see lockfs help security move-to-a-secret`}
	case m.Tree.Hosts > 1:
		return &exit.Error{What: "the hosts of this cluster have no secret, and a host with one could not talk to them", Code: exit.Refused,
			Do: "stop all of them, give them the same --secret-file from lockfs keygen, and start them again"}
	}
	return nil
}

// mustOpenCluster reports whether the daemon must be reconfigured before it can invite other hosts,
// for example because it has no secret or listens only on a loopback address.
func (i *inviter) mustOpenCluster(m *daemon.Membership) bool {
	bind := ipOfSetting(m.Bind)
	switch {
	case m.Secrets == nil, i.address.IsValid() && i.address != bind:
		return true
	case len(m.Setup.Stored) > 0 && m.Setup.Value("cluster-id") == "": // as after a restore
		return true
	case len(m.Setup.Stored) > 0 && m.Setup.Value("bind") != "": // bind is already set; a cloned machine may lack it
		return false
	}
	return bind.IsLoopback() && m.Tree.Hosts == 1 && !i.address.IsValid()
}

// openCluster prepares a cluster to accept other hosts. It stores a secret and a reachable address
// next to the daemon's configuration file, and reloads the daemon to apply them. It returns the new
// daemon's membership information.
func (i *inviter) openCluster(ctx context.Context, m *daemon.Membership) (*daemon.Membership, error) {
	switch {
	case m.SetupError != "":
		return nil, &exit.Error{What: "the daemon could not be reloaded: " + m.SetupError, Code: exit.Usage}
	case m.Setup.ConfigFile == "":
		return nil, &exit.Error{What: "the daemon has no configuration file next to which its secret and address could be stored",
			Do: "start it again with --config FILE, which may be empty, or with --secret-file and --bind", Code: exit.Usage}
	}

	values := map[string]string{"cluster-id": m.Cluster, "secret-file": secretFileOf(m.Setup)}
	bind, err := i.chooseBind(m.Setup)
	if err != nil {
		return nil, err
	}
	values["bind"] = bind

	ctx, stop := deferSignals(ctx)
	defer stop()
	if err := i.store(m.Setup, values); err != nil {
		return nil, i.changes.undo(err)
	}
	if _, err := daemon.Reload(i.dataDir); err != nil {
		// Roll back only if the old daemon is still running. Otherwise its successor may already be
		// using the new settings.
		if now, _ := queryMembership(i.dataDir); now != nil && now.PID == m.PID {
			err = i.changes.undo(err)
		}
		return nil, err
	}

	for _, report := range i.changes.reports {
		output.Linef(i.notes, "lockfs: invite: %s", report)
	}
	if m, err = i.awaitDaemon(ctx); err != nil {
		return nil, err
	}
	_, gossipPort, _ := net.SplitHostPort(m.Peers[0].Gossip)
	output.Linef(i.notes, "lockfs: invite: reloaded the daemon: other hosts reach it at %s (TCP) and port %s (TCP and UDP)",
		m.Peers[0].Address, gossipPort)
	return m, nil
}

// chooseBind returns the value for the bind setting. It uses the first of these that exists:
//
//   - a bind setting that the operator has made
//   - the --address flag
//   - a previously stored bind setting
//   - the machine's only address
func (i *inviter) chooseBind(s settings.Setup) (string, error) {
	if err := checkBind(s, i.address); err != nil {
		return "", err
	}
	own, isGiven := s.Own["bind"]
	switch {
	case isGiven && ipOfSetting(own.Value).IsLoopback() && !i.address.IsValid():
		return "", &exit.Error{Path: own.Source, What: "other machines cannot reach " + own.Value, Code: exit.Usage,
			Do: "remove this setting; for a cluster on this machine alone pass --address " + ipOfSetting(own.Value).String()}
	case isGiven:
		return own.Value, nil
	case i.address.IsValid():
		return i.address.String(), nil
	case s.Stored["bind"] != "":
		return s.Stored["bind"], nil
	}

	all, err := listLocalAddresses()
	if err != nil {
		return "", err
	}
	ip, err := chooseAddress(all)
	return ip.String(), err
}

// store generates the secret file if it does not exist, and stores the settings.
func (i *inviter) store(s settings.Setup, values map[string]string) error {
	secrets, err := readSecrets(s)
	if err == nil && secrets == nil {
		err = i.changes.writeFile("a new secret", secretFileOf(s), cert.Secrets{cert.NewSecret()}.FileText(), 0o600)
	}
	if err != nil {
		return err
	}
	return storeSettings(&i.changes, s, values)
}
