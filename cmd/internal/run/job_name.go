package run

import (
	"path/filepath"
	"regexp"
	"strings"
)

// shellSyntax has the characters that keep a word from being taken literally.
const shellSyntax = "=$`'\"\\(){}<>|&;#"

// shellPreamble matches what precedes the real work in commands such as "cd dir && exec ./migrate".
// It stops at a quote or an expansion, whose end only a shell can find.
var shellPreamble = regexp.MustCompile(`^(\s*(cd|set|umask)( [\w ./~+-]*)?(&&|;|\n))*\s*(exec +)?`)

// jobName returns the name under which a command appears in listings. Every user can read the
// listings, so the name never includes any part of an argument, or of a variable assignment at the
// start of a shell command.
func jobName(argv []string, isShellCommand bool) string {
	if isShellCommand {
		words := strings.Fields(shellPreamble.ReplaceAllString(argv[len(argv)-1], ""))
		if len(words) > 0 && words[0] != "cd" && !strings.ContainsAny(words[0], shellSyntax) {
			return filepath.Base(words[0])
		}
	}
	return filepath.Base(argv[0])
}
