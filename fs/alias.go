package fs

import (
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// alias is the request in the part of a name behind its last "@": a lock in some mode, or a text about the file.
type alias struct {
	kind  aliasKind
	mode  queue.Mode    // of aliasMode
	wait  time.Duration // bounds the wait for the lock; 0: no bound, negative: no wait
	flags ioc.Flags     // see aliasOptions
}

// aliasOptions are the options of a lock mode that have no value.
var aliasOptions = map[string]ioc.Flags{"async": ioc.Async, "persistent": ioc.Persistent, "adopt": ioc.Adopt}

// aliasKind is the kind of an alias. 0 is a plain name.
type aliasKind uint8

const (
	aliasMode      aliasKind = iota + 1 // a lock mode: name@ex
	aliasEvents                         // name@events
	aliasToken                          // name@token
	aliasSequencer                      // name@sequencer
)

// maxAliasWait bounds wait=; a longer time must be a mistake.
const maxAliasWait = 10 * 365 * 24 * time.Hour

// aliasWords are the words of aliases. Only lower case counts: x@EX is a plain name.
var aliasWords = map[string]alias{
	"nl":        {kind: aliasMode, mode: queue.NL},
	"cr":        {kind: aliasMode, mode: queue.CR},
	"cw":        {kind: aliasMode, mode: queue.CW},
	"pr":        {kind: aliasMode, mode: queue.PR},
	"pw":        {kind: aliasMode, mode: queue.PW},
	"ex":        {kind: aliasMode, mode: queue.EX},
	"events":    {kind: aliasEvents},
	"token":     {kind: aliasToken},
	"sequencer": {kind: aliasSequencer},
}

// parseAlias splits a name at its last "@". If one of aliasWords follows, and then a comma or the end, it returns the part before as
// base. The error is EINVAL if base is empty or the options behind the comma are invalid. Any other name is plain: then a.kind is 0 and
// base is the name.
func parseAlias(name string) (base string, a alias, errno syscall.Errno) {
	at := strings.LastIndexByte(name, '@')
	if at < 0 {
		return name, alias{}, 0
	}
	word, options, hasOptions := strings.Cut(name[at+1:], ",")
	a, known := aliasWords[word]
	switch {
	case !known:
		return name, alias{}, 0
	case at == 0:
		return "", a, syscall.EINVAL
	case hasOptions && !a.parseOptions(options):
		return name[:at], a, syscall.EINVAL
	}
	return name[:at], a, 0
}

// parseOptions parses the options behind the first comma: wait=DURATION and aliasOptions, each at most once, for lock modes only.
func (a *alias) parseOptions(options string) bool {
	if a.kind != aliasMode {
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
			a.wait, hasWait = d, true
		case aliasOptions[option]&^a.flags != 0:
			a.flags |= aliasOptions[option]
		default:
			return false
		}
	}
	return true
}

// parseWait parses a duration ("5", "1m30s", "250ms") without a sign. For zero it returns a negative duration: no wait.
func parseWait(s string) (time.Duration, bool) {
	if s == "" || s[0] == '+' || s[0] == '-' {
		return 0, false
	}
	d, err := duration.Parse(s)
	switch {
	case err != nil || d < 0 || d > maxAliasWait:
		return 0, false
	case d == 0:
		return -1, true
	}
	return d, true
}

// Resource returns the name of the file or directory behind an alias. It returns any other name unchanged.
func Resource(name string) string {
	if base, _, _ := parseAlias(name); base != "" {
		return base
	}
	return name
}

// IsAlias reports whether an inode number, as stat(2) returns it in a mount, is that of an alias.
func IsAlias(ino uint64) bool { return ino&aliasBit != 0 }

// aliasNode is an alias of one file. Equal aliases share an inode. If each LOOKUP made a new one, the kernel would drop the name for all
// other processes that are looking it up, and thousands that open one alias at once would drop it over and over. The attributes of the
// inode are not cached: each LOOKUP and each check of permissions computes them.
type aliasNode struct {
	alias
	node uint64 // node id of the file, or of the directory's .lock file
}
