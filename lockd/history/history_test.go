package history

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// at returns the given time of day (HH:MM) on the date that the tests use.
func at(clock string) time.Time {
	t, err := time.Parse("2006-01-02 15:04", "2026-12-21 "+clock)
	if err != nil {
		panic(err)
	}
	return t
}

// write appends lines to the history. Each starts with a time of day (HH:MM).
func write(t *testing.T, l *Log, lines ...string) {
	t.Helper()
	var text []byte
	for _, line := range lines {
		clock, notice, _ := strings.Cut(line, " ")
		text = append(append(append(AppendTime(text, at(clock)), ' '), notice...), '\n')
	}
	if err := l.Append(text); err != nil {
		t.Fatal(err)
	}
}

// read returns the lines that match a query, with their timestamps shortened to HH:MM.
func read(t *testing.T, l *Log, since, path string) string {
	t.Helper()
	a, err := l.Read(Query{Since: at(since), Path: path})
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for line := range strings.Lines(string(a.Lines)) {
		b.WriteString(line[len("2026-12-21T"):len("2026-12-21T15:04")] + line[len(timeLayout):])
	}
	return b.String()
}

func open(t *testing.T, dir string) *Log {
	t.Helper()
	l, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func TestRead(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir)
	write(t, l,
		"00:10 granted mode=EX by=h:1 path=/job",
		"00:20 granted mode=PR by=h:2 path=/db/a",
		"00:30 granted mode=PR by=h:3 path=/job2",
		"00:40 released mode=PR by=h:3 path=/job2",
		"03:00 lost mode=EX by=h:1 path=/job reason=revoked",
		"03:01 granted mode=EX by=h:4 path=/job",
	)
	for _, test := range []struct{ since, path, want string }{
		{"01:00", "/job", "00:10 granted mode=EX by=h:1 path=/job\n03:00 lost mode=EX by=h:1 path=/job reason=revoked\n" +
			"03:01 granted mode=EX by=h:4 path=/job\n"},
		{"04:00", "", "00:20 granted mode=PR by=h:2 path=/db/a\n03:01 granted mode=EX by=h:4 path=/job\n"},
		{"00:15", "/db", "00:20 granted mode=PR by=h:2 path=/db/a\n"},
		{"00:00", "/jo", ""},
	} {
		if got := read(t, l, test.since, test.path); got != test.want {
			t.Errorf("%s since %s:\n%swant\n%s", test.path, test.since, got, test.want)
		}
	}

	// The daemon is killed in the middle of a line, and its successor holds none of the locks.
	if err := l.Append([]byte("2026-12-21T04:0")); err != nil {
		t.Fatal(err)
	}
	l = open(t, dir)
	write(t, l, "05:00 host-joined by=h", "05:01 granted mode=EX by=h:5 path=/job")
	if got := read(t, l, "05:00", "/job"); got != "03:01 granted mode=EX by=h:4 path=/job\n05:00 host-joined by=h\n05:01 granted mode=EX by=h:5 path=/job\n" {
		t.Errorf("history since 05:00, want the lines of 03:01, 05:00 and 05:01:\n%s", got)
	}
	if got := read(t, l, "06:00", "/job"); got != "05:01 granted mode=EX by=h:5 path=/job\n" {
		t.Errorf("history since 06:00, want only the grant at 05:01:\n%s", got)
	}
}

// TestSizeIsBounded checks that after several rotations, the history files are within their size
// limit and still contain the newest lines.
func TestSizeIsBounded(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir)
	l.maxSize = 4096
	for i := range 500 {
		write(t, l, fmt.Sprintf("01:00 granted mode=EX by=h:%d path=/a", i))
	}

	var size int64
	for _, name := range []string{fileName, oldFileName} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		size += info.Size()
	}

	lines := strings.Count(read(t, l, "00:00", ""), "\n")
	if size > 2*4096 || lines < 4096/70 || !strings.HasSuffix(read(t, l, "00:00", ""), " by=h:499 path=/a\n") {
		t.Errorf("history has %d bytes and %d lines, want at most 8192 bytes and at least a file of lines, ending with the newest", size, lines)
	}
}

// If the matching lines exceed maxResultSize bytes, a query returns only the newest lines that fit.
func TestOversizedResultIsTruncated(t *testing.T) {
	l := open(t, t.TempDir())
	many := make([]string, 10000)
	for i := range many {
		many[i] = fmt.Sprintf("01:00 granted mode=EX by=h:%05d path=/%s", i, strings.Repeat("long", 60))
	}
	write(t, l, many...)
	a, err := l.Read(Query{})
	if err != nil {
		t.Fatal(err)
	}
	if !a.IsTruncated || len(a.Lines) > maxResultSize || !strings.Contains(string(a.Lines), "by=h:09999") || !strings.HasPrefix(string(a.Lines), "2026-12-21T") {
		t.Errorf("result has %d bytes (truncated: %t), want it truncated to the newest whole lines within %d bytes", len(a.Lines), a.IsTruncated, maxResultSize)
	}
}
