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

// PackagedConfig is the configuration file of the package and of its unit.
const PackagedConfig = "/etc/lockfs/lockfs.toml"

// StoredSettingsFile returns the file in which lockfs invite and join store their settings, for a
// configuration file. The daemon reads it if it exists. All other settings take precedence.
func StoredSettingsFile(config string) string {
	return strings.TrimSuffix(config, ".toml") + ".cluster.toml"
}

// A Setup has the settings with which a daemon would start, by their origin.
type Setup struct {
	ConfigFile string // absolute; empty: there is none
	DataDir    string
	// the operator's flags, variables and configuration file, by the names of flags
	Own    map[string]Setting
	Stored map[string]string // see StoredSettingsFile

	options *Options
	flags   *pflag.FlagSet
}

// A Setting is one setting that the operator has given.
type Setting struct {
	Value  string
	Source string // the flag, the variable, or the line of the file
}

// Value returns the value of a setting, or "" if it has its default.
func (s Setup) Value(name string) string { return cmp.Or(s.Own[name].Value, s.Stored[name]) }

// ReadSetup returns the setup of `lockfs mount` with this --config and --data-dir, which may be
// empty.
func ReadSetup(config, dataDir string) (Setup, error) {
	var args []string
	for _, flag := range [][2]string{{"--config", config}, {"--data-dir", dataDir}} {
		if flag[1] != "" {
			args = append(args, flag[:]...)
		}
	}
	return ReadSetupOf(args)
}

// ReadSetupOf returns the setup of `lockfs mount` with these arguments, in the environment of this
// process.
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
			// the data directory has shown that there is a working directory
			value, _ = filepath.Abs(value)
		}
		if source := cmp.Or(s.options.sources[f.Name], "--"+f.Name); source != stored.sourceOf(f.Name) {
			s.Own[f.Name] = Setting{value, source}
		}
	})
	s.ConfigFile = s.Own["config"].Value
	return s, nil
}

// OptionsForJoin returns the checked options, without mounts, that a daemon would have once
// `lockfs join` has stored these settings. The setup is a result of ReadSetup.
func (s Setup) OptionsForJoin(stored map[string]string) (*Options, error) {
	for name, value := range stored {
		if _, isGiven := s.Own[name]; !isGiven {
			if err := s.flags.Set(name, value); err != nil {
				return nil, exit.Usagef("join", "%s", exit.FlagText(err))
			}
		}
	}
	o := *s.options
	// they name mount points, which only the service knows
	o.restrictions, o.Fence = restrictionOptions{}, FenceOptions{}
	if err := o.complete(nil); err != nil {
		return nil, err
	}
	return &o, nil
}
