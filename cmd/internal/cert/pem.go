package cert

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// errIsKey says that a file for certificates has a private key instead.
var errIsKey = errors.New("it contains a private key and no certificate")

var (
	pemMarker = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)
	lineEnds  = regexp.MustCompile(`\s*\n\s*`)
)

// cleanPEM returns a PEM file as package pem needs it. That package skips a block without an error
// if it is indented, or if anything else shares a line with its markers: a byte order mark, or the
// end of a file that had no last newline before cat(1) joined it to the next.
func cleanPEM(contents []byte) []byte {
	text := pemMarker.ReplaceAll(input.FileText(contents), []byte("\n$0\n"))
	return lineEnds.ReplaceAll(text, []byte("\n"))
}

// parseCerts returns all certificates of a PEM text, at least one.
func parseCerts(text []byte) ([]*x509.Certificate, error) {
	var certs []*x509.Certificate
	hasKey := false
	text = cleanPEM(text)
	for {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			hasKey = hasKey || strings.HasSuffix(block.Type, "PRIVATE KEY")
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, c)
	}
	if len(certs) == 0 && hasKey {
		return nil, errIsKey
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("it contains no PEM certificate (-----BEGIN CERTIFICATE-----)")
	}
	return certs, nil
}

// certName returns a name of a certificate for messages.
func certName(c *x509.Certificate) string {
	if c.Subject.CommonName != "" {
		return c.Subject.CommonName
	}
	return strings.Join(certAddresses(c), ", ")
}

// certAddresses returns the addresses that a certificate is valid for.
func certAddresses(c *x509.Certificate) []string {
	var list []string
	for _, ip := range c.IPAddresses {
		list = append(list, ip.String())
	}
	return append(list, c.DNSNames...)
}

func formatDay(t time.Time) string { return t.UTC().Format("2006-01-02") }
