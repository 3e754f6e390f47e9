package alias

import (
	"slices"
	"strings"
)

// Mistaken reports whether a name that is about to be created was plainly meant as a lock alias of
// base: orders@EX, orders@held, or orders@pw,held where there are no aliases. Creating such a file
// would let a program run without its lock, or write where nobody looks.
//
// A lowercase mode without options does not count, because programs that know nothing about lockfs
// use names such as site@nl in the posix view.
func Mistaken(name string) (base string, isMistaken bool) {
	at := strings.LastIndexByte(name, '@')
	if at <= 0 {
		return "", false
	}
	base, suffix := name[:at], name[at+1:]
	if _, isPlainSuffix := suffixes[suffix]; isPlainSuffix {
		return base, false
	}
	words := strings.Split(strings.ToLower(suffix), ",")
	return base, suffixes[words[0]].Kind == Lock || slices.Contains(words, "held")
}
