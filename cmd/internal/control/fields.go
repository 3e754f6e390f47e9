package control

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A Field is one key=value pair of a listing.
type Field struct{ Key, Value string }

// Fields are the pairs of one lock, notice or status, in the order of the daemon.
type Fields []Field

// ParseLines parses a text with one key=value pair a line.
func ParseLines(text string) Fields {
	var fs Fields
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "="); ok {
			fs = append(fs, Field{key, mountinfo.Unescape(value)})
		}
	}
	return fs
}

// ParseWords parses a notice: its kind, then key=value pairs, separated by spaces.
func ParseWords(line string) (kind string, fs Fields) {
	for key, value := range ioc.Fields(line) {
		fs = append(fs, Field{key, value})
	}
	for word := range strings.FieldsSeq(line) {
		if !strings.Contains(word, "=") {
			return word, fs
		}
	}
	return "", fs
}

// Get returns the value of a key, or "".
func (fs Fields) Get(key string) string {
	for _, f := range fs {
		if f.Key == key {
			return f.Value
		}
	}
	return ""
}

// NonUTF8 returns the bytes of a text that JSON cannot hold because it is not UTF-8, and nil for
// all others. An object has them in base64, as a second field: path-bytes beside path.
func NonUTF8(s string) []byte {
	if utf8.ValidString(s) {
		return nil
	}
	return []byte(s)
}

// textKeys are the fields whose values are names. They are strings also if a name has digits only.
var textKeys = map[string]bool{
	"host": true, "leader": true, "relay": true, "missing": true, "disk-full": true, "zone": true, "by": true,
	"comm": true, "of-comm": true, "command": true, "job": true, "of-job": true, "note": true,
	"owner": true, "sudo-user": true, "user": true,
}

// MarshalJSON writes the fields as one object in their order, whole numbers as numbers. See NonUTF8
// for a value that is not UTF-8.
func (fs Fields) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	add := func(key string, value any) error {
		if b.Len() > 1 {
			b.WriteByte(',')
		}
		if err := enc.Encode(key); err != nil {
			return err
		}
		b.WriteByte(':')
		return enc.Encode(value)
	}
	b.WriteByte('{')
	for _, f := range fs {
		value := any(f.Value)
		if n, err := strconv.ParseInt(f.Value, 10, 64); err == nil && strconv.FormatInt(n, 10) == f.Value && !textKeys[f.Key] {
			value = n
		}
		if err := add(f.Key, value); err != nil {
			return nil, err
		}
		if raw := NonUTF8(f.Value); raw != nil {
			if err := add(f.Key+"-bytes", raw); err != nil {
				return nil, err
			}
		}
	}
	b.WriteByte('}')
	return b.Bytes(), nil
}
