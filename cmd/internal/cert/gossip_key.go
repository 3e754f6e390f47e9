package cert

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// keyBytes is the length of new gossip keys, for AES-256.
const keyBytes = 32

// NewGossipKey returns the contents of a new key file: a random key in base64, and a newline.
func NewGossipKey() string {
	key := make([]byte, keyBytes)
	rand.Read(key) // never fails
	return base64.StdEncoding.EncodeToString(key) + "\n"
}

// ReadGossipKey reads a base64-encoded AES key of 16, 24 or 32 bytes from a file.
func ReadGossipKey(name string) ([]byte, error) {
	text, err := ReadSecret(name)
	if err != nil {
		return nil, err
	}
	key, err := base64.StdEncoding.DecodeString(input.Value(string(input.FileText(text))))
	if err != nil {
		return nil, fmt.Errorf("%s is not base64; lockfs keygen makes a key", name)
	}
	switch len(key) {
	case 16, 24, 32:
		return key, nil
	}
	return nil, fmt.Errorf("%s contains a key of %d bytes, expected 16, 24 or 32; lockfs keygen makes one", name, len(key))
}
