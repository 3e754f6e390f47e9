package run

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// warnOfUnescapedKey warns, once, if file is in an application's directory but has a name that no
// key maps to. The user has probably typed the key itself, and expects to exclude the application.
func (o *options) warnOfUnescapedKey(file string) {
	dir, name := filepath.Split(file)
	if o.hasWarnedOfKey || name == ".lock" {
		return
	}
	escaped, err := client.KeyName(name)
	needsEscaping := err == nil && escaped != name
	if !needsEscaping || !lockfile.IsKeyDirectory(dir) || isEscapedKey(name) {
		return
	}
	o.hasWarnedOfKey = true
	output.Linef(os.Stderr, "lockfs: %s %s: this does not lock an application's key %q; for that, use %s",
		o.commandName, file, name, dir+escaped)
}

// isEscapedKey reports whether name looks like a result of client.KeyName.
func isEscapedKey(name string) bool {
	if regexp.MustCompile(`^[\w.%-]+~[0-9a-f]{64}$`).MatchString(name) { // a long key with its hash
		return true
	}
	key, err := url.PathUnescape(name)
	if err != nil {
		return false
	}
	escaped, err := client.KeyName(key)
	return err == nil && escaped == name
}
