package output

import (
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

var samples = map[string]string{
	`plain "größe" \ 日本 �`: `plain "größe" \ 日本 �`,
	"a\x1b]0;x\a\nb\r":     `a\x1b]0;x\a\nb\r`,
	"\u009b\u202e\x7f\tz":  `\u009b\u202e\x7f\tz`,
	"\xff\x9b\U000e0041":   `\xff\x9b\U000e0041`,
}

func TestPrintable(t *testing.T) {
	for text, want := range samples {
		if got := Printable(text); got != want {
			t.Errorf("Printable(%q) = %s, want %s", text, got, want)
		}
	}
}

func isText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

func FuzzOutputIsOneLineOfText(f *testing.F) {
	for text := range samples {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Printable(text); !isText(got) || Printable(got) != got {
			t.Errorf("Printable(%q) = %q, which is unprintable or changes when escaped again", text, got)
		}
		var line strings.Builder
		if err := JSON(&line, text); err != nil || !isText(strings.TrimSuffix(line.String(), "\n")) {
			t.Fatalf("JSON printed %q, %v; want one printable line", &line, err)
		}
		var decoded string
		if err := json.Unmarshal([]byte(line.String()), &decoded); err != nil || decoded != string([]rune(text)) {
			t.Errorf("%s decodes to %q, %v; want %q", &line, decoded, err, text)
		}
	})
}

func TestLongCellShiftsOnlyItsOwnRow(t *testing.T) {
	long := strings.Repeat("x", MaxColumnWidth+1)
	got := strings.Join(TableLines([][]string{{"PATH", "MODE"}, {long, "EX"}, {"/ä\tb", "PR"}}), "\n")
	if want := "PATH   MODE\n" + long + "  EX\n/ä\\tb  PR"; got != want {
		t.Errorf("table = %q, want %q", got, want)
	}
}

func TestEscapesAndTablesRepeatNoWork(t *testing.T) {
	long := strings.Repeat("\x01", 16000)
	rows := slices.Repeat([][]string{{long, "EX"}}, 100)
	allocations := testing.AllocsPerRun(1, func() {
		if err := errors.Join(Table(io.Discard, rows), JSON(io.Discard, strings.Repeat("\x7f", 16000))); err != nil {
			t.Error(err)
		}
	})
	if allocations > 1000 {
		t.Errorf("got %.0f allocations, want at most 1000", allocations)
	}
}

func TestJSONListPrintsWhatJSONDoes(t *testing.T) {
	for _, list := range [][]string{{}, {"<a>"}, {"a\n", "\u202e", ""}} {
		var got, want strings.Builder
		if err := JSONList(&got, list); err != nil {
			t.Fatal(err)
		}
		if err := JSON(&want, list); err != nil {
			t.Fatal(err)
		}
		if got.String() != want.String() {
			t.Errorf("got %q, want %q", got.String(), want.String())
		}
	}
}
