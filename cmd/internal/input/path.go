package input

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"regexp"
	"strings"
	"unicode"
)

// shellVariable matches $NAME or ${NAME} at the start of a path component.
var shellVariable = regexp.MustCompile(`(^|/)\$[{A-Za-z_]`)

// Path normalizes a path that no shell has processed, such as one from a configuration file. It
// strips surrounding whitespace and quotes, expands ~ and ~USER, and rejects shell variables and
// control characters.
//
// This matters most for the data directory: a daemon that looks in the wrong place finds no data,
// and silently creates a new cluster. A path that exists exactly as written is returned unchanged,
// because a daemon may already keep its data there.
func Path(text string) (string, error) {
	path := Value(text)
	if path == text && !strings.HasPrefix(path, "~") && checkPath(path) == nil {
		return text, nil // avoid Lstat, which would hang inside a stopped daemon's mount
	}
	if _, err := os.Lstat(text); err == nil {
		return text, nil
	}

	if path == "" {
		return "", errors.New("the path is blank")
	}
	if err := checkPath(path); err != nil {
		return "", err
	}
	return expandHome(path)
}

func checkPath(path string) error {
	switch {
	case strings.ContainsFunc(path, unicode.IsControl):
		return errors.New("the path contains a control character; if that is intended, create it first")
	case shellVariable.MatchString(path):
		return errors.New("variables are not expanded here: write the whole path, or start it with ~/")
	case strings.IndexAny(path, `"'“”‘’„`) == 0:
		return errors.New("the path starts with a quotation mark; if that is intended, prefix it with ./")
	}
	return nil
}

// expandHome replaces a leading ~ or ~USER with the home directory, as a shell does.
func expandHome(path string) (string, error) {
	first, _, _ := strings.Cut(path, "/")
	name, hasTilde := strings.CutPrefix(first, "~")
	if !hasTilde {
		return path, nil
	}

	home := Value(os.Getenv("HOME"))
	if name != "" || home == "" {
		u, err := user.Current()
		if name != "" {
			u, err = user.Lookup(name)
		}
		if err != nil {
			return "", fmt.Errorf("the home directory %s is not known: write the whole path", first)
		}
		home = u.HomeDir
	}
	return home + path[len(first):], nil
}
