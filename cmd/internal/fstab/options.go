package fstab

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/fs"
)

// A request is the parsed command line of mount.lockfs.
type request struct {
	dir      string
	flags    []string // flags for lockfs mount
	also     []string // VIEW:MOUNTPOINT
	view     string
	readOnly bool
	noExec   bool
	log      string // a file or "journal"; empty for the default
	fake     bool
	verbose  bool
}

// ignoredOptions are generic mount options that either mean nothing to lockfs or are always in
// effect.
var ignoredOptions = map[string]bool{
	"defaults": true, "auto": true, "noauto": true, "nofail": true, "_netdev": true, "nosuid": true, "nodev": true,
	"async": true, "atime": true, "noatime": true, "relatime": true, "norelatime": true, "strictatime": true,
	"nodiratime": true, "diratime": true,
	"nouser": true, "group": true, "owner": true, "user": true, "users": true, "suid": true, "dev": true,
	"silent": true, "loud": true, "nolazytime": true, "lazytime": true, "nostrictatime": true, "sync": true, "dirsync": true,
	"nomand": true, "iversion": true, "noiversion": true, "symfollow": true, "nosymfollow": true,
	"allow_other": true, "default_permissions": true,
}

// parse parses the arguments that mount(8) passes to a helper: SOURCE DIR [-sfnv] [-N NAMESPACE]
// [-t TYPE] [-o OPTIONS].
func parse(args []string) (r request, err error) {
	var words, options []string
	sloppy := false
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		if !strings.HasPrefix(arg, "-") || arg == "-" {
			words = append(words, arg)
			continue
		}
		for rest := arg[1:]; rest != ""; rest = rest[1:] {
			switch rest[0] {
			case 's':
				sloppy = true
			case 'f':
				r.fake = true
			case 'v':
				r.verbose = true
			case 'n':
			case 'o', 'N', 't':
				value := rest[1:]
				if value == "" {
					if len(args) == 0 {
						return r, fmt.Errorf("-%c needs a value", rest[0])
					}
					value, args = args[0], args[1:]
				}
				if rest[0] == 'o' {
					options = append(options, value)
				}
				rest = rest[:1]
			default:
				return r, fmt.Errorf("-%c is not an option of mount.lockfs", rest[0])
			}
		}
	}

	if len(words) != 2 {
		return r, fmt.Errorf("expected SOURCE DIR [-o OPTIONS], as from mount(8)")
	}
	r.dir = words[1]
	for option := range strings.SplitSeq(strings.Join(options, ","), ",") {
		option = strings.TrimSpace(option)
		if err := r.addOption(option); err != nil && (!sloppy || !isUnknownOption(option)) {
			return r, err
		}
	}
	return r, nil
}

// mountFlags are the flags of lockfs mount.
var mountFlags = func() *pflag.FlagSet {
	f := pflag.NewFlagSet("mount", pflag.ContinueOnError)
	(&settings.Options{}).Register(f)
	return f
}()

// mountFlagOf returns the `lockfs mount` flag that corresponds to a mount option, or nil. It
// rejects the options that are meant for a single start and must not persist in /etc/fstab.
func mountFlagOf(name string) *pflag.Flag {
	if name == "reset" || name == "allow-second-cluster" {
		return nil
	}
	return mountFlags.Lookup(name)
}

func isUnknownOption(option string) bool {
	name, _, _ := strings.Cut(option, "=")
	return mountFlagOf(name) == nil
}

// addOption applies one option from the -o list to the request.
func (r *request) addOption(option string) (err error) {
	name, value, given := strings.Cut(option, "=")
	switch {
	case option == "" || ignoredOptions[option] || strings.HasPrefix(name, "x-") || strings.HasPrefix(name, "X-") || name == "comment" ||
		name == "user":
		return nil
	case option == "ro" || option == "rw":
		r.readOnly = option == "ro"
		return nil
	case option == "noexec" || option == "exec":
		r.noExec = option == "noexec"
		return nil
	case option == "remount":
		return fmt.Errorf("remount is not supported: to change settings, unmount and mount again")
	case slices.Contains([]string{"bind", "rbind", "move"}, option):
		return fmt.Errorf("%s: not supported by mount.lockfs", name)
	case name == "log" && value != "":
		r.log, err = input.Path(value)
		return err
	case name == "view":
		if _, ok := fs.ParseMountView(value); !ok {
			return fmt.Errorf("view=%s: the views are lock, posix and dlmfs", value)
		}
		r.view = value
		return nil
	case name == "also" && value != "":
		r.also = append(r.also, value)
		return nil
	}

	f := mountFlagOf(name)
	switch meant := settings.FlagMeantBy(name, mountFlags); {
	case f == nil && meant != nil && mountFlagOf(meant.Name) != nil:
		return fmt.Errorf("%s: no such option; write %s", name, meant.Name)
	case f == nil && input.CheckHost(option) == nil && strings.Contains(option, "."):
		return fmt.Errorf("%s: no such option; a comma ends an option, so repeat it for each value, as in join=A,join=B", name)
	case f == nil:
		return fmt.Errorf("%s: no such option; the options are the flags of lockfs mount without --, and view=, also=, log=", name)
	case !given && f.NoOptDefVal == "":
		return fmt.Errorf("%s: needs a value, %s=…", name, name)
	case !given:
		value = f.NoOptDefVal
	}

	if !input.IsPath(f) {
		value = input.Value(value) // mount(8) does not strip quotes
	}
	r.flags = append(r.flags, "--"+name+"="+value)
	return nil
}

// daemonArguments returns the daemon's arguments, starting with the subcommand "mount".
func (r request) daemonArguments() []string {
	dir := r.dir
	if r.view != "" {
		dir = r.view + ":" + dir
	} else if strings.Contains(dir, ":") && !strings.HasPrefix(dir, "/") {
		dir = "./" + dir
	}
	argv := append([]string{"mount"}, r.flags...)
	if r.readOnly {
		argv = append(argv, "--read-only="+r.dir)
	}
	return append(append(argv, dir), r.also...)
}
