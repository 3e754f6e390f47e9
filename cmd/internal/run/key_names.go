package run

import (
	"os"
	"path/filepath"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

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
