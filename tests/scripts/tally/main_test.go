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
{"Action":"output","Package":"a","Test":"Left","Output":"needs root\n"}
{"Action":"skip","Package":"a","Test":"Left"}
{"Action":"fail","Package":"a"}
{"Action":"fail","Package":"b"}
{"Action":"skip","Package":"without tests"}
{"Action":"build-output","ImportPath":"c","Output":"syntax error\n"}
{"Action":"fail","Package":"c"}
go: complaint
`
	const want = "wrong\nneeds root\npanic\nsyntax error\ngo: complaint\n1 3 1\n"
	var out strings.Builder
	if err := summarize(strings.NewReader(in), &out); err != nil || out.String() != want {
		t.Errorf("summary = %q (%v), want %q", &out, err, want)
	}
}
