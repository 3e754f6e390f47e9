package control

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"regexp"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// KeyFile reports whether path is in an application's directory, but has a name that no key maps
// to. The user has then probably typed the key itself, so KeyFile also returns that key's file.
func KeyFile(path string) (file string, isUnescaped bool) {
	dir, name := filepath.Split(path)
	escaped, err := client.KeyName(name)
	needsEscaping := err == nil && escaped != name && name != ".lock" && name != ".queue"
	if !needsEscaping || !lockfile.IsKeyDirectory(dir+".") || isEscapedKey(name) {
		return "", false
	}
	return dir + escaped, true
}

// TenantDirectory is like KeyFile for a directory that no application uses, among some that one does.
func TenantDirectory(path string) (dir string, isUnescaped bool) {
	parent, name := filepath.Split(path)
	escaped, err := client.KeyName(name)
	if err != nil || escaped == name || isEscapedKey(name) || lockfile.IsKeyDirectory(path) {
		return "", false
	}
	const maxSiblings = 16
	siblings, _ := os.ReadDir(parent + ".") // without them, there is only no warning
	for _, sibling := range siblings[:min(len(siblings), maxSiblings)] {
		if sibling.IsDir() && lockfile.IsKeyDirectory(parent+sibling.Name()) {
			return parent + escaped, true
		}
	}
	return "", false
}

// NoteKeyFile names the key's file on standard error, if path looks like an unescaped key. Its
// results are those of KeyFile.
func NoteKeyFile(op, path string) (file string, isUnescaped bool) {
	file, isUnescaped = KeyFile(path)
	if isUnescaped {
		output.Linef(os.Stderr, "lockfs: %s %s: the file of an application's key %q is %s", op, path, filepath.Base(path), file)
	}
	return file, isUnescaped
}

// FindKey is like Find, but if path looks like an unescaped key, it says so, and returns the key's
// file. A file that has the very name takes precedence, because `lockfs run` locks that one.
func FindKey(op, path string) (Mount, string, error) {
	m, rel, err := Find(op, path)
	if err != nil {
		return m, rel, err
	}
	if file, isUnescaped := NoteKeyFile(op, m.PathInMount(rel)); isUnescaped {
		if _, err := m.IsDir(rel); err != nil {
			return Find(op, file)
		}
	}
	return m, rel, nil
}

// LookupError is like exit.Of, for a command that cannot inspect the tree path rel. It does not
// advise creating a key's file, which is up to the application.
func (m Mount) LookupError(op, path, rel string, err error) error {
	e := exit.Of(op, path, err)
	if dir := filepath.Dir(m.PathInMount(rel)); errors.Is(err, os.ErrNotExist) && lockfile.IsKeyDirectory(dir) {
		e.Do = "a key that is not in use may have no file; try lockfs " + op + " " + dir
		if op == "revoke" {
			e.Do = "a key without a file is not held; see lockfs ls " + dir
		}
	}
	return e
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
