package cert

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func newKeyring(t *testing.T, own HostCredentials, secrets ...Secret) *Keyring {
	t.Helper()
	k, err := NewKeyring(secrets, "127.0.0.1", own)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestDerivationNeverChanges compares the derived keys with values computed by an independent
// implementation of HKDF and Ed25519.
func TestDerivationNeverChanges(t *testing.T) {
	s := Secret([]byte("0123456789abcdef0123456789abcdef"))
	k := newKeyring(t, HostCredentials{}, s)
	got := []string{s.Fingerprint(), hex.EncodeToString(k.GossipKeys[0]), hex.EncodeToString(k.authorities[0].RawSubjectPublicKeyInfo)}
	want := []string{
		"f7cef94c", "224929257bd9b1c5a6fc4b1bfb244091c7f195e850a52d9acb473971a1f8dc70",
		"302a300506032b6570032100fc4a687e515fb9112cb683ee011b29c6f918aa7c99ac0e75e06abbdc29ac52aa",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestHostsOneRoundApartAcceptEachOther checks which hosts can connect during a secret rotation. A
// rotation has three rounds: add the new secret, move it to the front, and remove the old one. Two
// hosts must accept each other if and only if they are at most one round apart. The test also
// covers a migration from certificate files to a secret, which uses the same rounds.
func TestHostsOneRoundApartAcceptEachOther(t *testing.T) {
	kit := newKit(t)
	kit.clock = time.Now()
	kit.ca = kit.newCA()
	kit.trust(kit.ca)
	kit.put(kit.host(kit.ca, "127.0.0.1"))
	source, err := kit.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	own, next := HostCredentials{source, make([]byte, 16)}, NewSecret()
	for _, old := range []Secret{NewSecret(), OwnCertificates} {
		rounds := []Secrets{{old}, {old, next}, {next, old}, {next}}
		for i, a := range rounds {
			for j, b := range rounds {
				x, y := newKeyring(t, own, a...), newKeyring(t, own, b...)
				want := max(i-j, j-i) <= 1
				if err := handshake(t, x.TLS(), y.TLS()); (err == nil) != want {
					t.Errorf("from %s, rounds %d and %d: %v", old.Fingerprint(), i, j, err)
				}
				decrypts := slices.ContainsFunc(y.GossipKeys, func(key []byte) bool { return slices.Equal(key, x.GossipKeys[0]) })
				if decrypts != slices.Contains(b, a[0]) {
					t.Errorf("from %s, round %d decrypts the gossip of round %d: %v", old.Fingerprint(), j, i, decrypts)
				}
			}
		}
	}
	if _, err := NewKeyring(Secrets{OwnCertificates, next}, "127.0.0.1", HostCredentials{Source: source}); err == nil {
		t.Error("own certificates are accepted without a gossip key")
	}
}

func TestSecretWorksWhateverTheClocksSay(t *testing.T) {
	s := NewSecret()
	a, b := newKeyring(t, HostCredentials{}, s).TLS(), newKeyring(t, HostCredentials{}, s).TLS()
	a.Time = func() time.Time { return time.Unix(0, 0) }
	b.Time = func() time.Time { return time.Date(2500, 1, 1, 0, 0, 0, 0, time.UTC) }
	if err := handshake(t, a, b); err != nil {
		t.Error(err)
	}
}

func TestReadSecrets(t *testing.T) {
	one, two := NewGossipKey(), NewGossipKey()
	file := filepath.Join(t.TempDir(), "secret")
	for _, c := range []struct{ text, want, problem string }{
		{text: strings.TrimSpace(one), want: one},
		{text: "\ufeff" + strings.ReplaceAll(one+"\n\ufeff"+two, "\n", " \r\n"), want: one + two},
		{text: "# until May\n" + one + one, want: one},
		{text: "certificates\n" + one, want: "certificates\n" + one},
		{text: "\n", problem: "contains no secret"},
		{text: one + two + NewGossipKey(), problem: "has 3 secrets"},
		{text: one + "hunter22\n", problem: ":2: expected the 44 characters"},
		{text: one[:40], problem: ":1: expected the 44 characters"},
		{text: strings.Repeat("A", 43) + "=", problem: ":1: expected the 44 characters"},
	} {
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadSecrets(file)
		if string(got.FileText()) != c.want || (err != nil && (c.problem == "" || !strings.Contains(err.Error(), c.problem))) {
			t.Errorf("ReadSecrets of %q = %q, %v; want %q, error %q", c.text, got.FileText(), err, c.want, c.problem)
		}
	}
}
