package web

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestLongPathLosesItsMiddle(t *testing.T) {
	if path := strings.Repeat("x", maxPath); NewPath(path).Path != path || NewPath(path).Cut {
		t.Error("a path that fits is cut")
	}
	for _, filler := range []string{"\x01", "日", "𝄞", "\x80"} {
		for _, count := range []int{maxPath / len(filler), 16000} {
			path := "/user/" + strings.Repeat(filler, count) + "/file"
			p := NewPath(path)
			if !p.Cut || len(p.Path) > maxPath || !strings.HasPrefix(p.Text, "/user/") || !strings.HasSuffix(p.Text, "/file") ||
				utf8.ValidString(p.Path) != utf8.ValidString(path) {
				t.Errorf("NewPath with %d times %q = %+v, want it cut in the middle, at a character boundary", count, filler, p)
			}
		}
	}
}
