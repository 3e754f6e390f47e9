package run

import (
	"os"
	"path/filepath"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// resolveKey is like control.ResolveKey, but for a PATH argument, which may be a symbolic link.
func resolveKey(path string) string {
	abs, err := lockfile.Abs(path)
	if err != nil {
		return path
	}
	target := lockfile.FinalTarget(abs)
	if file := control.ResolveKey(target); file != target {
		return file
	}
	return path
}

// checkKeyName is like control.CheckKeyName, but follows a symbolic link.
func checkKeyName(file string) error { return control.CheckKeyName("run", lockfile.FinalTarget(file)) }

// warnOfUnescapedKey warns, once, a user who has probably typed a key instead of its file's name,
// and expects to exclude the application.
func (o *options) warnOfUnescapedKey(file string) {
	if o.hasWarnedOfKey {
		return
	}
	if keyFile, isUnescaped := control.KeyFile(file); isUnescaped {
		o.hasWarnedOfKey = true
		output.Linef(os.Stderr, "lockfs: %s %s: this does not lock an application's key %q; for that, use %s",
			o.commandName, file, filepath.Base(file), keyFile)
	}
}

// warnOfUnescapedTenant does the same for a directory next to those of an application's tenants.
func (o *options) warnOfUnescapedTenant(dir string) {
	if o.hasWarnedOfKey {
		return
	}
	if escaped, isUnescaped := control.TenantDirectory(dir); isUnescaped {
		o.hasWarnedOfKey = true
		output.Linef(os.Stderr, "lockfs: %s %s: if the application escapes its tenants' names, this does not lock %q; for that, use %s/",
			o.commandName, dir, filepath.Base(dir), escaped)
	}
}
