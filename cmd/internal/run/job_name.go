package run

import (
	"path/filepath"
	"strings"
)

// jobName returns the name of a command for listings, which every user may read. So it never has a
// part of an argument, or of an assignment at the beginning of a shell command.
func jobName(argv []string, isShellCommand bool) string {
	if isShellCommand {
		words := strings.Fields(argv[len(argv)-1])
		if len(words) > 0 && !strings.ContainsAny(words[0], "=$`'\"\\(){}<>|&;#") {
			return filepath.Base(words[0])
		}
	}
	return filepath.Base(argv[0])
}
