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

// A fixture stores a directory as text. Each file starts with a line that gives its name and size.
// The indented lines that follow give an offset and base64 data. Bytes that are not listed are
// zero. This saves space, because a log segment consists mostly of zeros.

// lineBytes is the number of file bytes encoded in each line.
const lineBytes = 96

// packDirectory encodes a directory in the fixtures' text format.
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

// unpackDirectory recreates in dir the files that packDirectory encoded as text.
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
