package main

import (
	"strings"
	"testing"
)

func TestSummarize(t *testing.T) {
	in := `{"Action":"output","Package":"a","Test":"Good","Output":"chatter\n"}
{"Action":"output","Package":"a","Test":"Bad","Output":"=== RUN Bad\n"}
{"Action":"output","Package":"a","Test":"Bad","Output":"wrong\n"}
{"Action":"output","Package":"b","Test":"Dies","Output":"panic\n"}
{"Action":"pass","Package":"a","Test":"Good"}
{"Action":"fail","Package":"a","Test":"Bad"}
{"Action":"output","Package":"a","Test":"Left/part","Output":"    a_test.go:7: needs root\n"}
{"Action":"output","Package":"a","Test":"Left/part","Output":"    a_test.go:9: cleaning up\n"}
{"Action":"skip","Package":"a","Test":"Left/part"}
{"Action":"pass","Package":"a","Test":"Left"}
{"Action":"fail","Package":"a"}
{"Action":"fail","Package":"b"}
{"Action":"skip","Package":"without tests"}
{"Action":"build-output","ImportPath":"c","Output":"syntax error\n"}
{"Action":"fail","Package":"c"}
go: complaint
`
	const wantOut = `wrong
FAIL  a                                           0 s  1 passed, 1 failed, 1 skipped
panic
FAIL  b                                           0 s  0 passed
syntax error
FAIL  c                                           0 s  0 passed
go: complaint
`
	const wantResults = "pass\ta Good\t\nfail\ta Bad\t\nskip\ta Left/part\tneeds root\nfail\tb\t\nfail\tc\t\n"
	var out, results strings.Builder
	if err := (&tally{out: &out, results: &results}).read(strings.NewReader(in)); err != nil {
		t.Fatal(err)
	}
	if out.String() != wantOut {
		t.Errorf("output = %q, want %q", &out, wantOut)
	}
	if results.String() != wantResults {
		t.Errorf("results = %q, want %q", &results, wantResults)
	}
}

func TestPartIsShownButNotRecorded(t *testing.T) {
	in := `{"Action":"fail","Package":"a","Test":"Bad"}
{"Action":"fail","Package":"a"}
`
	var out, results strings.Builder
	part := &tally{out: &out, results: &results, part: "2/4"}
	if err := part.read(strings.NewReader(in)); err != nil {
		t.Fatal(err)
	}
	if want := "FAIL  a (2/4) "; !strings.HasPrefix(out.String(), want) {
		t.Errorf("output = %q, want it to start with %q", &out, want)
	}
	if want := "fail\ta Bad\t\n"; results.String() != want || !part.hasFailure {
		t.Errorf("results = %q, hasFailure = %t; want %q, true", &results, part.hasFailure, want)
	}
}
