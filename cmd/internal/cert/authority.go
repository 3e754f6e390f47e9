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

// A Pair is a certificate and its key, in PEM.
type Pair struct{ Cert, Key []byte }

// Days is the validity of a certificate.
type Days int

// The default validity of certificates, and the longest.
const (
	CADays   Days = 3650
	HostDays Days = 825
	MaxDays  Days = 36500
)

// clockSkew is how far the clocks of hosts may be behind the clock of the machine that makes a
// certificate.
const clockSkew = time.Hour

func (d Days) expiryFrom(now time.Time) time.Time { return now.Add(time.Duration(d) * 24 * time.Hour) }

// NewCA makes the certificate authority of a cluster. It can only sign certificates.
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

// An Authority signs certificates.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// ParseAuthority parses the certificate and key that NewCA made.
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

// NewHostCert makes the certificate of a host for the addresses that other hosts connect to, IP
// addresses or DNS names. It ends no later than the certificate of the authority.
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

// signCert makes the certificate c for key, signed with the parent's key.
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
