package client_test

import (
	_ "embed"
	"encoding/json"
	"errors"
	"io/fs"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

// keyVectors is a JSON list of keys and their expected file names. The Python and Node.js tests use
// the same list.
//
//go:embed testdata/keys.json
var keyVectors []byte

func TestKeyNameMatchesOtherLanguages(t *testing.T) {
	var vectors []struct{ Key, Name string }
	if err := json.Unmarshal(keyVectors, &vectors); err != nil || len(vectors) == 0 {
		t.Fatalf("parsing keys.json gave %d vectors, error %v; want at least one", len(vectors), err)
	}
	for _, v := range vectors {
		if name, err := client.KeyName(v.Key); name != v.Name || err != nil {
			t.Errorf("KeyName(%q) = %q, %v, want %q", v.Key, name, err, v.Name)
		}
	}
	if _, err := client.KeyName(""); !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("the empty key: %v, want %v", err, fs.ErrInvalid)
	}
}
