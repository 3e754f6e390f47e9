// Package alias is the grammar of aliases. An alias is the name of a file with a suffix that asks
// for something of that file, as in orders@ex,wait=5s or orders@token.
package alias

import (
	"cmp"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Alias is the request in the part of a name behind its last "@": a lock in some mode, or a text
// about the file.
type Alias struct {
	Kind      Kind
	Mode      queue.Mode    // of Lock
	Create    bool          // the open creates the file if it is missing
	Ephemeral Setting       // the open makes sure that the directory is, or is not, ephemeral
	Flags     ioc.Flags     // see flagOptions
	Wait      time.Duration // bounds the wait for the lock; 0: no bound, negative: no wait
	TTL       time.Duration // the lock is lost this long after the grant; 0: never
}

// Setting is the value of an option that is followed by "=0" or "=1".
type Setting uint8

const (
	Unset Setting = iota
	Off
	On
)

// flagOptions are the options of a lock mode that stand for a flag of the request.
var flagOptions = map[string]ioc.Flags{
	"async": ioc.Async, "persistent": ioc.Persistent, "adopt": ioc.Adopt, "nodlckwt": ioc.NoDlckWt,
}

// Kind is the kind of an alias. 0 is a plain name.
type Kind uint8

const (
	Lock      Kind = iota + 1 // a lock mode: name@ex
	Events                    // name@events
	Token                     // name@token
	Sequencer                 // name@sequencer
)

// maxWait bounds wait= and ttl=; a longer time must be a mistake.
const maxWait = 10 * 365 * 24 * time.Hour

// suffixes are the words of aliases. Only lower case counts: x@EX is a plain name.
var suffixes = map[string]Alias{
	"nl":        {Kind: Lock, Mode: queue.NL},
	"cr":        {Kind: Lock, Mode: queue.CR},
	"cw":        {Kind: Lock, Mode: queue.CW},
	"pr":        {Kind: Lock, Mode: queue.PR},
	"pw":        {Kind: Lock, Mode: queue.PW},
	"ex":        {Kind: Lock, Mode: queue.EX},
	"events":    {Kind: Events},
	"token":     {Kind: Token},
	"sequencer": {Kind: Sequencer},
}

// Parse splits a name at its last "@". If one of words follows, and then a comma or the end, it
// returns the part before as base. The error is EINVAL if base is empty or the options behind the
// comma are invalid. Any other name is plain: then a.kind is 0 and base is the name.
func Parse(name string) (base string, a Alias, errno syscall.Errno) {
	at := strings.LastIndexByte(name, '@')
	if at < 0 {
		return name, Alias{}, 0
	}
	word, options, hasOptions := strings.Cut(name[at+1:], ",")
	a, known := suffixes[word]
	switch {
	case !known:
		return name, Alias{}, 0
	case at == 0:
		return "", a, syscall.EINVAL
	case hasOptions && !a.parseOptions(options):
		return name[:at], a, syscall.EINVAL
	}
	return name[:at], a, 0
}

// parseOptions parses the options behind the first comma. Only lock modes have options, and each
// may appear once.
func (a *Alias) parseOptions(options string) bool {
	if a.Kind != Lock {
		return false
	}
	for option := range strings.SplitSeq(options, ",") {
		if !a.parseOption(option) {
			return false
		}
	}
	// A persistent lock has no TTL, a missing file has no lock to adopt, and create makes no
	// directories.
	hasLimitedOrphan := a.TTL != 0 && a.Flags&(ioc.Persistent|ioc.Adopt) != 0
	createsInVain := a.Create && (a.Flags&ioc.Adopt != 0 || a.Ephemeral != Unset)
	return !hasLimitedOrphan && !createsInVain
}

// parseOption returns false if an option is unknown, malformed or repeated.
func (a *Alias) parseOption(option string) bool {
	switch name, value, _ := strings.Cut(option, "="); {
	case name == "wait" && a.Wait == 0:
		d, ok := parseDuration(value)
		a.Wait = cmp.Or(d, -1)
		return ok
	case name == "ttl" && a.TTL == 0:
		a.TTL, _ = parseDuration(value)
		return a.TTL > 0
	case option == "ephemeral=0" && a.Ephemeral == Unset:
		a.Ephemeral = Off
	case option == "ephemeral=1" && a.Ephemeral == Unset:
		a.Ephemeral = On
	case option == "create" && !a.Create:
		a.Create = true
	case flagOptions[option]&^a.Flags != 0:
		a.Flags |= flagOptions[option]
	default:
		return false
	}
	return true
}

// parseDuration parses a duration ("5", "1m30s", "250ms") without a sign.
func parseDuration(s string) (time.Duration, bool) {
	if s == "" || s[0] == '+' || s[0] == '-' {
		return 0, false
	}
	d, err := duration.Parse(s)
	if err != nil || d < 0 || d > maxWait {
		return 0, false
	}
	return d, true
}

// Resource returns the name of the file or directory behind an alias. It returns any other name
// unchanged.
func Resource(name string) string {
	if base, _, _ := Parse(name); base != "" {
		return base
	}
	return name
}

// NeededPermissions returns the permission that is needed to open the alias.
func (a Alias) NeededPermissions() permission.Set {
	if a.Kind == Lock {
		return permission.ForMode(a.Mode)
	}
	return permission.Read
}

// KernelCheckedPermissions returns the permission that the kernel has checked before a request on the alias.
// With Create there is none, because the kernel may have checked an earlier file of that name.
func (a Alias) KernelCheckedPermissions() permission.Set {
	if a.Create {
		return 0
	}
	return a.NeededPermissions()
}
