package ioc

import (
	"iter"
	"strings"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Fields returns the key=value pairs of a line such as that of a notice, in their order. Words
// without a "=" are left out.
func Fields(line string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for word := range strings.FieldsSeq(line) {
			if key, value, ok := strings.Cut(word, "="); ok && !yield(key, mountinfo.Unescape(value)) {
				return
			}
		}
	}
}

// Field returns the value of a key in such a line, or "".
func Field(line, key string) string {
	for k, v := range Fields(line) {
		if k == key {
			return v
		}
	}
	return ""
}
