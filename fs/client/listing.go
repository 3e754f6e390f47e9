package client

import (
	"maps"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/fs/ioc"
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

// parseListing parses the contents of DIR/.lock@nl,values. It ignores the lines and fields that it
// does not understand, so that a later daemon can add some.
func parseListing(text string, what subject) *listing {
	l := newListing()
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "value ") {
			continue
		}
		var name string
		var file listedFile
		for field, word := range ioc.Fields(line) {
			switch field {
			case "name":
				name = word
			case "host":
				file.host = word
			case "pid":
				file.pid, _ = strconv.Atoi(word)
			case "token":
				file.token, _ = strconv.ParseUint(word, 10, 64)
			case "data":
				file.value = word
			}
		}
		l.add(what, name, file)
	}
	return l
}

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
	files := make(map[string]listedFile, len(l.files))
	for name, file := range l.files {
		if key, isKey := keyOfName(name); isKey {
			files[key] = file
		} else if _, isTaken := files[name]; !isTaken {
			files[name] = file
		}
	}
	return &listing{files: files}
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
