package run

import (
	"path/filepath"
	"regexp"
	"strings"
)

// shellSyntax has the characters that keep a word from being taken literally.
const shellSyntax = "=$`'\"\\(){}<>|&;#"

// shellAssignment matches a variable assignment whose end can be found without a shell: its value has
// no backslash, and expands nothing but plain variables.
const shellAssignment = `\w+=([\w./:,@%+=~-]|\$\w+|\$\{\w+\}|'[^']*'|"([^"\\$\x60]|\$\w+|\$\{\w+\})*")*[ \t]+`

// shellPreamble matches what precedes the real work in commands such as "cd dir && exec ./migrate"
// and "RAILS_ENV=prod backup". It stops at a quote or an expansion whose end only a shell can find.
var shellPreamble = regexp.MustCompile(`^(\s*(cd|set|umask)( [\w ./~+-]*)?(&&|;|\n))*\s*(` + shellAssignment + `)*(exec +)?`)

// shellWord matches a command's first word, up to a space or an operator.
var shellWord = regexp.MustCompile(`^[^\s<>|&;]*`)

// jobName returns the name under which a command appears in listings. Every user can read the
// listings, so the name never includes any part of an argument, or of a variable assignment at the
// start of a shell command.
func jobName(argv []string, isShellCommand bool) string {
	if isShellCommand {
		word := shellWord.FindString(shellPreamble.ReplaceAllString(argv[len(argv)-1], ""))
		isDescriptor := strings.Trim(word, "0123456789") == "" // as in 2>FILE; or there is no word
		if !isDescriptor && word != "cd" && !strings.ContainsAny(word, shellSyntax) {
			return filepath.Base(word)
		}
	}
	return filepath.Base(argv[0])
}
