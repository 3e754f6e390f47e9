package settings

import (
	"slices"
	"testing"
)

// Commas inside a fence command must be preserved. The items of a list in the configuration file
// are also joined with commas, so Set has to tell the two kinds of comma apart.
func TestFenceCommandsKeepTheirCommas(t *testing.T) {
	var got writersFlag
	if err := got.Set("/locks/a=cut -d, -f1,2 /x,/locks/b c=X=1 stop, /locks=true"); err != nil {
		t.Fatal(err)
	}
	want := writersFlag{{Path: "/locks/a", Value: "cut -d, -f1,2 /x"}, {Path: "/locks/b c", Value: "X=1 stop"}, {Path: "/locks", Value: "true"}}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
