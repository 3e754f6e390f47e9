package control

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/keyname"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// This file decides what a name such as order:7, which no key maps to, means in an application's
// directory. Whoever types it means the key, whose file is order%3A7.
//
// If the daemon checks the directory's names, nobody can lock order:7, so the commands use the key's
// file. A file that already has the name may still be held, however. The commands can inspect and
// release it, but refuse to lock either file.
//
// If the daemon does not check, flock(1) locks order:7, and so must we. The commands only name the
// key's file.

// KeyFile reports whether path has a name that no key maps to, although it is in an application's
// directory or next to its key's file. The user has then probably typed the key itself, so KeyFile
// also returns that key's file.
func KeyFile(path string) (file string, isUnescaped bool) {
	dir, name := filepath.Split(path)
	if !keyname.IsUnescaped(name) || IsAlias(path) {
		return "", false
	}
	file = dir + keyname.Of(name)
	if _, err := os.Lstat(file); err != nil && !lockfile.IsKeyDirectory(dir+".") && !lockfile.ChecksKeyNames(dir+".") {
		return "", false
	}
	return file, true
}

// requiredKeyFile is like KeyFile, but only for a directory whose names the daemon checks.
func requiredKeyFile(path string) (file string, isRequired bool) {
	dir, _ := filepath.Split(path)
	file, isUnescaped := KeyFile(path)
	return file, isUnescaped && lockfile.ChecksKeyNames(dir+".")
}

// ResolveKey returns the key's file if path is missing, and the daemon would refuse its name.
// Otherwise, it returns path.
func ResolveKey(path string) string {
	file, isRequired := requiredKeyFile(path)
	if !isRequired {
		return path
	}
	if _, err := os.Lstat(path); errors.Is(err, os.ErrNotExist) {
		return file
	}
	return path
}

// CheckKeyName returns an error if the daemon would refuse to lock a file because of its name. For a
// result of ResolveKey, that means that the file is older than its directory's set-up.
func CheckKeyName(op, path string) error {
	file, isRequired := requiredKeyFile(path)
	if !isRequired {
		return nil
	}
	return &exit.Error{Op: op, Path: path, Code: exit.Refused,
		What: "a file has this name, but the application's key has the file " + filepath.Base(file),
		Do:   "once lockfs why shows that it is free, rename it to that, or remove it"}
}

// TenantDirectory is like KeyFile for a directory that no application uses, among some that one does.
func TenantDirectory(path string) (dir string, isUnescaped bool) {
	parent, name := filepath.Split(path)
	if !keyname.IsUnescaped(name) || lockfile.IsKeyDirectory(path) {
		return "", false
	}
	const maxSiblings = 16
	siblings, _ := os.ReadDir(parent + ".") // without them, there is only no warning
	for _, sibling := range siblings[:min(len(siblings), maxSiblings)] {
		if sibling.IsDir() && lockfile.IsKeyDirectory(parent+sibling.Name()) {
			return parent + keyname.Of(name), true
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

// FindKey is like Find, but returns the key's file if path looks like an unescaped key. A file that
// has the very name takes precedence. If the two names can be different locks, FindKey says so.
func FindKey(op, path string) (Mount, string, error) {
	m, rel, err := Find(op, path)
	if err != nil {
		return m, rel, err
	}
	inMount := m.PathInMount(rel)
	if file := ResolveKey(inMount); file != inMount {
		return Find(op, file)
	}
	if file, isUnescaped := NoteKeyFile(op, inMount); isUnescaped {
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
	if errors.Is(err, syscall.EIO) {
		e.What = m.DescribeStaleView() // if empty, the default message is used
	}
	if dir := filepath.Dir(m.PathInMount(rel)); errors.Is(err, os.ErrNotExist) && lockfile.IsKeyDirectory(dir) {
		e.Do = "a key that is not in use may have no file; try lockfs " + op + " " + dir
		if op == "revoke" {
			e.Do = "a key without a file is not held; see lockfs ls " + dir
		}
	}
	return e
}
