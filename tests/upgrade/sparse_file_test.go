package upgrade

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The fixtures are directories as text. A line with a name and a size begins a file. Each further
// line has an offset and bytes in base64; all other bytes are zero, as most bytes of a log are.

// lineBytes is the number of bytes in a line.
const lineBytes = 96

// packDirectory returns a directory as text.
func packDirectory(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		fmt.Fprintf(&out, "%s %d\n", name, len(b))
		for at := 0; at < len(b); at += lineBytes {
			if part := b[at:min(at+lineBytes, len(b))]; len(bytes.Trim(part, "\x00")) > 0 {
				fmt.Fprintf(&out, "\t%d %s\n", at, base64.StdEncoding.EncodeToString(part))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// unpackDirectory makes a directory of a text.
func unpackDirectory(t *testing.T, dir, text string) {
	t.Helper()
	var file *os.File
	for line := range strings.Lines(text) {
		first, second, _ := strings.Cut(strings.TrimSpace(line), " ")
		var number int64
		var err error
		if strings.HasPrefix(line, "\t") {
			var b []byte
			if b, err = base64.StdEncoding.DecodeString(second); err == nil {
				_, err = fmt.Sscan(first, &number)
			}
			if err == nil {
				_, err = file.WriteAt(b, number)
			}
		} else {
			path := filepath.Join(dir, first)
			if err = os.MkdirAll(filepath.Dir(path), 0o700); err == nil {
				file, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			}
			if err == nil {
				defer file.Close()
				_, err = fmt.Sscan(second, &number)
			}
			if err == nil {
				err = file.Truncate(number)
			}
		}
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
}
