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

// shellVariable matches $NAME and ${NAME} at the beginning of a name in a path.
var shellVariable = regexp.MustCompile(`(^|/)\$[{A-Za-z_]`)

// Path returns the path that a person means where no shell has read the text: without blanks, line
// ends and quotes around it, and with the home directory for ~ or ~USER. It refuses a variable and
// a control character. Otherwise a slip in the name of the data directory would silently create a
// new cluster. For the same reason a path that exists as it is written is always taken so.
func Path(text string) (string, error) {
	path := Value(text)
	if path == text && !strings.HasPrefix(path, "~") && checkPath(path) == nil {
		return text, nil // without a system call, which would hang in the mount of a stopped daemon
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
		return errors.New("variables are not expanded here: write the whole path, or begin it with ~/")
	case strings.IndexAny(path, `"'“”‘’„`) == 0:
		return errors.New("the path begins with a quotation mark; if that is intended, prefix it with ./")
	}
	return nil
}

// expandHome replaces ~ or ~USER at the beginning of a path, as a shell does.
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
