package client

import (
	"maps"
	"strings"

	"github.com/lockfs/lockfs/fs/keyname"
)

// A listing has a directory's values or its members. It is immutable, so iterators can share it.
type listing struct {
	files map[string]listedFile
}

// A listedFile names its holder only in a listing of members.
type listedFile struct {
	value string
	host  string
	pid   int
	token uint64
}

func newListing() *listing { return &listing{files: map[string]listedFile{}} }

// add adds a file to a listing that is being built, if the file belongs there. The file has a token
// if its holder wrote the value, and that is valid.
func (l *listing) add(what subject, name string, file listedFile) {
	switch {
	case file.value == "":
	case what == valuesSubject:
		l.files[name] = listedFile{value: file.value}
	case file.token != 0:
		l.files[name] = file
	}
}

// equals accepts nil listings.
func (l *listing) equals(other *listing) bool {
	if l == other {
		return true
	}
	return l != nil && other != nil && maps.Equal(l.files, other.files)
}

// byKey replaces the file names with keys. A file of no key keeps its name, unless a key has that.
func (l *listing) byKey() *listing {
	if !l.hasEscapedName() {
		return l
	}
	files := make(map[string]listedFile, len(l.files))
	for name, file := range l.files {
		if key, isKey := keyname.Key(name); isKey {
			files[key] = file
		} else if _, isTaken := files[name]; !isTaken {
			files[name] = file
		}
	}
	return &listing{files: files}
}

func (l *listing) hasEscapedName() bool {
	for name := range l.files {
		if strings.Contains(name, "%") {
			return true
		}
	}
	return false
}

func (l *listing) values() map[string][]byte {
	values := make(map[string][]byte, len(l.files))
	for name, file := range l.files {
		values[name] = []byte(file.value)
	}
	return values
}

func (l *listing) members() map[string]Leader {
	members := make(map[string]Leader, len(l.files))
	for name, file := range l.files {
		members[name] = Leader{Value: []byte(file.value), Host: file.host, PID: file.pid, Token: file.token}
	}
	return members
}
