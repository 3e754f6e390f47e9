package alias

import (
	"slices"
	"strings"
)

// Mistaken reports whether a name that is about to be created was plainly meant as a lock alias of
// base, like orders@EX or orders@held. Creating such a file would let a program run without its
// lock, or write where nobody looks.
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

// MistakenWithoutAliases is like Mistaken, for a view that has no aliases. Programs that know nothing
// about lockfs use names such as site@nl and main@PR there. So only a valid lock alias with options
// counts, like orders@pw,held, which as a file would shadow that alias in the other views.
func MistakenWithoutAliases(name string) (base string, isMistaken bool) {
	base, a, errno := Parse(name)
	return base, errno == 0 && a.Kind == Lock && strings.Contains(name[len(base):], ",")
}
