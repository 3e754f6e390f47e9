package alias

import (
	"strings"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A request on a channel has the suffix of an alias, without the options that the channel implies.

// ParseChannelLock parses the mode and options of a lock request, such as "ex,create,wait=5s". It
// refuses those that concern a descriptor, an orphan lock or the set-up of a directory.
func ParseChannelLock(suffix string) (_ Alias, ok bool) {
	a, ok := parseImplying(suffix, Alias{Kind: Lock, Flags: ioc.Async})
	allowed := Alias{
		Kind: Lock, Mode: a.Mode, Create: a.Create, Key: a.Key, Blocking: a.Blocking, Wait: a.Wait, TTL: a.TTL,
		Grace: a.Grace, Task: a.Task, Flags: a.Flags & (ioc.Async | ioc.NoDlckWt | ioc.IvClose),
	}
	return a, ok && a == allowed
}

// ParseChannelConversion parses the mode and options of a conversion, such as "pr,wait=0".
func ParseChannelConversion(suffix string) (_ Alias, ok bool) {
	return parseImplying(suffix, Alias{Kind: Convert})
}

// parseImplying parses a suffix that starts with a mode, as if it also had the given kind and flags,
// and named a feed and a tag.
func parseImplying(suffix string, implied Alias) (_ Alias, ok bool) {
	word, options, hasOptions := strings.Cut(suffix, ",")
	if suffixes[word].Kind != Lock {
		return Alias{}, false
	}
	a := implied
	a.Mode = suffixes[word].Mode
	a.FeedID = 1
	a.Tag = 1
	if hasOptions && !a.parseOptions(options) {
		return Alias{}, false
	}
	a.FeedID = 0
	a.Tag = 0
	return a, a.Kind == implied.Kind
}
