package invite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// pollInterval is how often a daemon is polled until it is ready.
const pollInterval = 100 * time.Millisecond

// configFlag adds the --config flag, and returns a function that gets its value. If neither the
// flag nor LOCKFS_CONFIG is set, that function returns the packaged configuration file, provided
// that the file exists.
func configFlag(f *pflag.FlagSet) func() string {
	config := f.String("config", "", "read the daemon's configuration from the TOML `FILE` (default "+settings.PackagedConfig+")")
	return func() string {
		if _, err := os.Stat(settings.PackagedConfig); *config == "" && os.Getenv("LOCKFS_CONFIG") == "" && err == nil {
			return settings.PackagedConfig
		}
		return *config
	}
}

// lockSettings locks the directory that contains the configuration file, which serializes
// concurrent invite and join commands. Close the returned file to release the lock.
func lockSettings(config string) (*os.File, error) {
	dir, err := os.Open(filepath.Dir(config))
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", dir.Name(), err), dir.Close())
	}
	return dir, nil
}

// deferSignals catches Ctrl-C, SIGTERM and the loss of the terminal, so that they cannot kill the
// command halfway through its changes. They cancel the returned context instead.
func deferSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGPIPE)
}

// queryMembership asks the daemon that uses the data directory dir about its cluster membership. It
// returns nil, nil if no daemon is running.
func queryMembership(dir string) (*daemon.Membership, error) {
	m, err := daemon.QueryMembership(dir)
	switch {
	case errors.Is(err, socket.ErrNoDaemon):
		return nil, nil
	case errors.Is(err, os.ErrPermission):
		return nil, &exit.Error{Path: dir, What: "permission denied", Code: exit.Refused, Err: err}
	case err != nil:
		return nil, &exit.Error{Path: dir, What: err.Error(), Code: exit.Unavailable}
	}
	return &m, nil
}

// checkBind returns an error if the operator has configured a bind setting that contradicts
// --address.
func checkBind(s settings.Setup, address netip.Addr) error {
	own, isGiven := s.Own["bind"]
	if !isGiven || !address.IsValid() || ipOfSetting(own.Value) == address {
		return nil
	}
	return &exit.Error{Path: own.Source, What: fmt.Sprintf("this setting is %s, and --address is %s", own.Value, address),
		Do: "remove one of them", Code: exit.Usage}
}

// secretFileOf returns the path of the host's secret file, which may not exist yet.
func secretFileOf(s settings.Setup) string {
	return cmp.Or(s.Value("secret-file"), strings.TrimSuffix(s.ConfigFile, ".toml")+".secret")
}

// readSecrets reads the host's secret file. It returns nil, nil if the file does not exist.
func readSecrets(s settings.Setup) (cert.Secrets, error) {
	secrets, err := cert.ReadSecrets(secretFileOf(s))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, &exit.Error{What: err.Error(), Code: exit.NoInput, Err: err}
	}
	return secrets, nil
}

// storeSettings merges values into the settings file that invite and join maintain. It skips
// settings that the operator has configured explicitly.
func storeSettings(c *changeList, s settings.Setup, values map[string]string) error {
	all := map[string]string{}
	maps.Copy(all, s.Stored)
	for key, value := range values {
		if _, isGiven := s.Own[key]; !isGiven {
			all[key] = value
		}
	}
	if maps.Equal(all, s.Stored) {
		return nil
	}

	text, err := toml.Marshal(all)
	if err != nil {
		return err
	}
	head := "# Written by lockfs invite or lockfs join. The settings in " + filepath.Base(s.ConfigFile) + " take precedence.\n"
	what := "the settings " + strings.Join(slices.Sorted(maps.Keys(all)), ", ")
	return c.writeFile(what, settings.StoredSettingsFile(s.ConfigFile), append([]byte(head), text...), 0o644)
}

// asExitError converts err to an *exit.Error. An error of any other type is given the exit code
// exit.OS.
func asExitError(err error) *exit.Error {
	if e, ok := errors.AsType[*exit.Error](err); ok {
		return e
	}
	return &exit.Error{What: strings.TrimPrefix(err.Error(), "lockfs: "), Code: exit.OS, Err: err}
}

// commandError labels err with the command's name. If a non-root user was denied permission, it
// adds advice to run the command as root. It returns nil if err is nil.
func commandError(command string, err error) error {
	if err == nil {
		return nil
	}
	e := *asExitError(err)
	e.Op = command
	if errors.Is(err, os.ErrPermission) && os.Geteuid() != 0 {
		e.Do, e.Code = "run it as root, or as the user of the daemon", exit.Refused
	}
	return &e
}
