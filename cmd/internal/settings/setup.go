package settings

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
)

// PackagedConfig is the configuration file that is installed by the .deb and .rpm packages and used
// by the systemd unit.
const PackagedConfig = "/etc/lockfs/lockfs.toml"

// StoredSettingsFile returns the path of the file in which `lockfs invite` and `lockfs join` store
// their settings. It is next to the given configuration file. The daemon reads it if it exists, but
// settings from all other sources take precedence.
func StoredSettingsFile(config string) string {
	return strings.TrimSuffix(config, ".toml") + ".cluster.toml"
}

// A Setup describes the settings that a daemon would start with, grouped by where they come from.
type Setup struct {
	ConfigFile string // absolute path, or empty if there is none
	DataDir    string
	// Own maps flag names to the settings that the operator chose explicitly, with flags,
	// environment variables or the configuration file.
	Own    map[string]Setting
	Stored map[string]string // see StoredSettingsFile

	options *Options
	flags   *pflag.FlagSet
}

// A Setting is a value that the operator has set explicitly.
type Setting struct {
	Value  string
	Source string // the flag, variable or file line that set it
}

// Value returns the effective value of the named setting, or "" if it is left at its default.
func (s Setup) Value(name string) string { return cmp.Or(s.Own[name].Value, s.Stored[name]) }

// ReadSetup returns the Setup that `lockfs mount` would have with the given --config and
// --data-dir, either of which may be empty.
func ReadSetup(config, dataDir string) (Setup, error) {
	var args []string
	for _, flag := range [][2]string{{"--config", config}, {"--data-dir", dataDir}} {
		if flag[1] != "" {
			args = append(args, flag[:]...)
		}
	}
	return ReadSetupOf(args)
}

// ReadSetupOf returns the settings that `lockfs mount` would start with, given its command-line
// arguments. It also reads this process's environment and the configuration files.
func ReadSetupOf(args []string) (Setup, error) {
	s := Setup{Own: map[string]Setting{}, options: &Options{}, flags: pflag.NewFlagSet("mount", pflag.ContinueOnError)}
	s.options.Register(s.flags)
	input.AcceptAsTyped(s.flags)
	err := s.flags.Parse(args)
	if err != nil {
		return s, exit.Usagef("mount", "%s", exit.FlagText(err))
	}

	s.options.sources, err = loadSettings(s.flags, os.Getenv)
	if err != nil {
		return s, err
	}
	if err := s.options.completeDataDir(); err != nil {
		return s, err
	}
	s.DataDir = s.options.DataDir

	config, _ := s.flags.GetString("config")
	stored, err := readStoredSettings(config, s.flags)
	if err != nil {
		return s, err
	}
	s.Stored = stored.values

	s.flags.Visit(func(f *pflag.Flag) {
		value := f.Value.String()
		if input.IsPath(f) && value != "" {
			// Abs fails only if the working directory is gone.
			value, _ = filepath.Abs(value)
		}
		if source := cmp.Or(s.options.sources[f.Name], "--"+f.Name); source != stored.sourceOf(f.Name) {
			s.Own[f.Name] = Setting{value, source}
		}
	})
	s.ConfigFile = s.Own["config"].Value
	return s, nil
}

// OptionsForJoin predicts the options that a daemon will have once `lockfs join` has stored the
// given settings. The options are validated, and include no mounts. s must come from ReadSetup in
// this process, because a Setup received from a daemon lacks the unexported fields.
func (s Setup) OptionsForJoin(stored map[string]string) (*Options, error) {
	for name, value := range stored {
		if _, isGiven := s.Own[name]; !isGiven {
			if err := s.flags.Set(name, value); err != nil {
				return nil, exit.Usagef("join", "%s", exit.FlagText(err))
			}
		}
	}

	o := *s.options
	// Drop the settings that refer to mount points, which only the service's command line has.
	o.restrictions, o.Fence = restrictionOptions{}, FenceOptions{}
	if err := o.complete(nil); err != nil {
		return nil, err
	}
	return &o, nil
}
