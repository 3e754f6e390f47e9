package keyname_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/fs/keyname"
)

func TestVectors(t *testing.T) {
	text, err := os.ReadFile("../client/testdata/keys.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct{ Key, Name string }
	if err := json.Unmarshal(text, &vectors); err != nil || len(vectors) == 0 {
		t.Fatalf("parsing keys.json gave %d vectors, error %v; want at least one", len(vectors), err)
	}
	for _, v := range vectors {
		if name := keyname.Of(v.Key); name != v.Name {
			t.Errorf("Of(%q) = %q, want %q", v.Key, name, v.Name)
		}
		isTruncated := strings.Contains(v.Name, "~")
		if key, ok := keyname.Key(v.Name); ok == isTruncated || (ok && key != v.Key) {
			t.Errorf("Key(%q) = %q, %v, want %q unless the name is truncated", v.Name, key, ok, v.Key)
		}
		if keyname.IsUnescaped(v.Name) {
			t.Errorf("IsUnescaped(%q) = true, but the key %q maps to it", v.Name, v.Key)
		}
	}
}

func TestNamesThatNoKeyMapsTo(t *testing.T) {
	hash := "~" + strings.Repeat("0", 64)
	for _, name := range []string{
		"order:7", "a b", "é", ".hidden", "%", "%3a", "%61", "a%2E", "%zz", "a~b", strings.Repeat("a", 201),
		strings.Repeat("a", 127) + hash, strings.Repeat(":", 128) + hash, strings.Repeat(".", 128) + hash,
	} {
		if _, ok := keyname.Key(name); ok || !keyname.IsUnescaped(name) {
			t.Errorf("%q has a key: %v, and is unescaped: %v; want false and true", name, ok, keyname.IsUnescaped(name))
		}
	}
}

func TestOurOwnNamesAreNotUnescapedKeys(t *testing.T) {
	for _, name := range []string{".lock", ".queue"} {
		if keyname.IsUnescaped(name) {
			t.Errorf("IsUnescaped(%q) = true, want false", name)
		}
	}
}
