package ioc

import (
	"iter"
	"strings"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Fields iterates over the key=value pairs in a line such as Notice.Line, unescaping the values.
// Words without "=" are skipped.
func Fields(line string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for word := range strings.FieldsSeq(line) {
			if key, value, ok := strings.Cut(word, "="); ok && !yield(key, mountinfo.Unescape(value)) {
				return
			}
		}
	}
}

// Field returns the value of key in a line of key=value pairs, or "" if the key is absent.
func Field(line, key string) string {
	for k, v := range Fields(line) {
		if k == key {
			return v
		}
	}
	return ""
}
