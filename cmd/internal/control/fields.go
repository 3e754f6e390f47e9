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

// Fields holds the key=value pairs of one lock, notice or status, in the order that the daemon
// wrote them.
type Fields []Field

// ParseLines parses text that has one key=value pair per line.
func ParseLines(text string) Fields {
	var fs Fields
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "="); ok {
			fs = append(fs, Field{key, mountinfo.Unescape(value)})
		}
	}
	return fs
}

// ParseWords parses a notice, which consists of its kind followed by key=value pairs, all separated
// by spaces.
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

// NonUTF8 returns s as bytes if it is not valid UTF-8, and nil otherwise. JSON strings cannot
// represent such a value, so it is also written in base64 in a second field, such as path-bytes
// next to path.
func NonUTF8(s string) []byte {
	if utf8.ValidString(s) {
		return nil
	}
	return []byte(s)
}

// textKeys lists the fields whose values are names or free text. They are encoded as JSON strings
// even if they consist only of digits.
var textKeys = map[string]bool{
	"host": true, "leader": true, "relay": true, "missing": true, "disk-full": true, "disk-slow": true, "zone": true, "by": true,
	"comm": true, "of-comm": true, "command": true, "job": true, "of-job": true, "note": true,
	"owner": true, "sudo-user": true, "user": true,
}

// MarshalJSON encodes the fields, in order, as one object. Integer values become JSON numbers. See
// NonUTF8 for values that are not valid UTF-8.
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
