package run

import (
	"path/filepath"
	"strings"
)

// jobName returns the name under which a command appears in listings. Every user can read the
// listings, so the name never includes any part of an argument, or of a variable assignment at the
// start of a shell command.
func jobName(argv []string, isShellCommand bool) string {
	if isShellCommand {
		words := strings.Fields(argv[len(argv)-1])
		if len(words) > 0 && !strings.ContainsAny(words[0], "=$`'\"\\(){}<>|&;#") {
			return filepath.Base(words[0])
		}
	}
	return filepath.Base(argv[0])
}
