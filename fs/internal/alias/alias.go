// Package alias is the grammar of aliases. An alias is the name of a file with a suffix that asks
// for something of that file, as in orders@ex,wait=5s or orders@token.
package alias

import (
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/rights"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Alias is the request in the part of a name behind its last "@": a lock in some mode, or a text
// about the file.
type Alias struct {
	Kind  Kind
	Mode  queue.Mode    // of Lock
	Wait  time.Duration // bounds the wait for the lock; 0: no bound, negative: no wait
	Flags ioc.Flags     // see flagOptions
}

// flagOptions are the options of a lock mode that have no value.
var flagOptions = map[string]ioc.Flags{"async": ioc.Async, "persistent": ioc.Persistent, "adopt": ioc.Adopt}

// Kind is the kind of an alias. 0 is a plain name.
type Kind uint8

const (
	Lock      Kind = iota + 1 // a lock mode: name@ex
	Events                    // name@events
	Token                     // name@token
	Sequencer                 // name@sequencer
)

// maxWait bounds wait=; a longer time must be a mistake.
const maxWait = 10 * 365 * 24 * time.Hour

// words are the words of aliases. Only lower case counts: x@EX is a plain name.
var words = map[string]Alias{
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
	a, known := words[word]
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

// parseOptions parses the options behind the first comma: wait=DURATION and flagOptions, each at
// most once, for lock modes only.
func (a *Alias) parseOptions(options string) bool {
	if a.Kind != Lock {
		return false
	}
	var hasWait bool
	for option := range strings.SplitSeq(options, ",") {
		value, isWait := strings.CutPrefix(option, "wait=")
		switch {
		case isWait && !hasWait:
			d, ok := parseWait(value)
			if !ok {
				return false
			}
			a.Wait, hasWait = d, true
		case flagOptions[option]&^a.Flags != 0:
			a.Flags |= flagOptions[option]
		default:
			return false
		}
	}
	return true
}

// parseWait parses a duration ("5", "1m30s", "250ms") without a sign. For zero it returns a
// negative duration: no wait.
func parseWait(s string) (time.Duration, bool) {
	if s == "" || s[0] == '+' || s[0] == '-' {
		return 0, false
	}
	d, err := duration.Parse(s)
	switch {
	case err != nil || d < 0 || d > maxWait:
		return 0, false
	case d == 0:
		return -1, true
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

// NeededRights returns the permission that is needed to open the alias.
func (a Alias) NeededRights() rights.Set {
	if a.Kind == Lock {
		return rights.ForMode(a.Mode)
	}
	return rights.Read
}
