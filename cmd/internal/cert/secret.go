package cert

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// A Secret is all that the hosts of a cluster share. Each host derives the gossip key and the key
// of a CA from it. The derivation is part of the protocol between hosts, and must never change.
type Secret [keyBytes]byte

// OwnCertificates stands in a secret file for the host's own certificates and gossip key, while a
// cluster moves from these to a secret. Its line is the word "certificates".
var OwnCertificates = Secret{}

const ownCertificatesLine = "certificates"

// NewSecret returns a random secret.
func NewSecret() (s Secret) {
	rand.Read(s[:]) // never fails
	return s
}

// Fingerprint returns a short name for the secret, which does not reveal it.
func (s Secret) Fingerprint() string {
	if s == OwnCertificates {
		return ownCertificatesLine
	}
	return hex.EncodeToString(s.derive("fingerprint")[:4])
}

// MarshalText returns the secret's line in a file.
func (s Secret) MarshalText() ([]byte, error) {
	if s == OwnCertificates {
		return []byte(ownCertificatesLine), nil
	}
	return base64.StdEncoding.AppendEncode(nil, s[:]), nil
}

// UnmarshalText parses a line of a file. Its error does not quote the line.
func (s *Secret) UnmarshalText(line []byte) error {
	if string(line) == ownCertificatesLine {
		*s = OwnCertificates
		return nil
	}
	b, err := base64.StdEncoding.AppendDecode(nil, line)
	if err != nil || len(b) != keyBytes || Secret(b) == OwnCertificates {
		return errors.New("expected the 44 characters that lockfs keygen makes; a password is no secret")
	}
	*s = Secret(b)
	return nil
}

// derive returns 32 bytes for one purpose.
func (s Secret) derive(purpose string) []byte {
	key, err := hkdf.Key(sha256.New, s[:], nil, "lockfs "+purpose, keyBytes)
	if err != nil {
		panic(err) // only a wrong length causes one
	}
	return key
}

// The certificates of a secret are valid at any time that a clock can show.
var (
	firstTime = time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC)
	lastTime  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// authority returns the CA of the secret. Its key and its subject are the same on all hosts. The
// key is Ed25519, since package ecdsa makes no key from a seed.
func (s Secret) authority() (*x509.Certificate, ed25519.PrivateKey, error) {
	key := ed25519.NewKeyFromSeed(s.derive("certificate authority"))
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "lockfs secret"}, NotBefore: firstTime, NotAfter: lastTime,
		KeyUsage: x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	ca, err := x509.ParseCertificate(der)
	return ca, key, err
}

// newHostCert makes a certificate with a new key, for the IP address or name that other hosts dial.
func (s Secret) newHostCert(host string) (*tls.Certificate, error) {
	ca, caKey, err := s.authority()
	if err != nil {
		return nil, err
	}
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "lockfs host"}, NotBefore: firstTime, NotAfter: lastTime,
		KeyUsage: x509.KeyUsageDigitalSignature, BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = []net.IP{ip}
	} else {
		template.DNSNames = []string{strings.TrimSuffix(host, ".")}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, public, caKey)
	if err != nil {
		return nil, fmt.Errorf("make a certificate for %s: %w", host, err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// Secrets are the contents of a secret file: one secret, or two during a change. A host uses the
// first one, and accepts both.
type Secrets []Secret

// ReadSecrets reads a secret file. It skips empty lines, and comments that begin with #.
func ReadSecrets(name string) (all Secrets, err error) {
	text, err := ReadSecret(name)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(input.FileText(text)), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = input.Value(line); line == "" {
			continue
		}
		var s Secret
		if err := s.UnmarshalText([]byte(line)); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", name, i+1, err)
		}
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	switch {
	case len(all) == 0:
		return nil, fmt.Errorf("%s has no secret; copy that of the other hosts, or make the first one with lockfs keygen", name)
	case len(all) > 2:
		return nil, fmt.Errorf("%s has %d secrets, expected one or two; finish one change before the next", name, len(all))
	}
	return all, nil
}

// FileText returns the contents of a secret file.
func (all Secrets) FileText() (text []byte) {
	for _, s := range all {
		line, _ := s.MarshalText() // never fails
		text = append(append(text, line...), '\n')
	}
	return text
}

// Fingerprints returns the fingerprints, separated by a comma.
func (all Secrets) Fingerprints() string {
	var list []string
	for _, s := range all {
		list = append(list, s.Fingerprint())
	}
	return strings.Join(list, ",")
}
