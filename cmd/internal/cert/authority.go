package cert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// A Pair is a PEM-encoded certificate and its private key.
type Pair struct{ Cert, Key []byte }

// Days is a certificate's validity period.
type Days int

// The default validity periods for CA and host certificates, and the maximum for both.
const (
	CADays   Days = 3650
	HostDays Days = 825
	MaxDays  Days = 36500
)

// clockSkew is how far certificates are backdated, so that hosts whose clocks are behind still
// accept them.
const clockSkew = time.Hour

func (d Days) expiryFrom(now time.Time) time.Time { return now.Add(time.Duration(d) * 24 * time.Hour) }

// NewCA creates a self-signed certificate authority for a cluster. Its key can sign host
// certificates and revocation lists, but no intermediate CAs.
func NewCA(name string, days Days, now time.Time) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, err
	}
	c := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkew), NotAfter: days.expiryFrom(now),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}
	return signCert(c, key, c, key)
}

// An Authority is a certificate authority that can sign host certificates.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// ParseAuthority parses a certificate and key created by NewCA, and checks that they match.
func ParseAuthority(p Pair) (*Authority, error) {
	certs, err := parseCerts(p.Cert)
	if err != nil {
		return nil, err
	}
	ca := certs[0]
	if !ca.IsCA {
		return nil, fmt.Errorf("it is not a CA certificate, but the certificate of %s", certName(ca))
	}

	block, _ := pem.Decode(cleanPEM(p.Key))
	if block == nil {
		return nil, fmt.Errorf("the key is not in PEM format")
	}
	k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("the key: %w", err)
	}
	key, ok := k.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("the key was not made by lockfs cert ca")
	}
	if !key.PublicKey.Equal(ca.PublicKey) {
		return nil, fmt.Errorf("the certificate and the key do not match")
	}
	return &Authority{ca, key}, nil
}

// NewHostCert creates a host certificate for the IP addresses or DNS names that other hosts connect
// to. It expires no later than the CA's own certificate.
func (a *Authority) NewHostCert(name string, addresses []string, days Days, now time.Time) (Pair, error) {
	if now.After(a.cert.NotAfter) {
		return Pair{}, fmt.Errorf("the CA's certificate expired on %s", formatDay(a.cert.NotAfter))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, err
	}

	end := days.expiryFrom(now)
	if end.After(a.cert.NotAfter) {
		end = a.cert.NotAfter
	}
	c := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkew), NotAfter: end,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}

	for _, address := range addresses {
		if host, _, err := net.SplitHostPort(address); err == nil {
			address = host // a certificate is valid for all ports
		}
		address = strings.Trim(address, "[]")
		if err := input.CheckHost(address); err != nil {
			return Pair{}, err
		}
		if ip := net.ParseIP(address); ip != nil {
			if ip.IsUnspecified() {
				return Pair{}, fmt.Errorf("other hosts cannot connect to %s", address)
			}
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, strings.TrimSuffix(address, "."))
		}
	}

	return signCert(c, key, a.cert, a.key)
}

// signCert creates a certificate for key from the template c, signed with parentKey.
func signCert(c *x509.Certificate, key *ecdsa.PrivateKey, parent *x509.Certificate, parentKey *ecdsa.PrivateKey) (Pair, error) {
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, parentKey)
	if err != nil {
		return Pair{}, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
	}, nil
}
