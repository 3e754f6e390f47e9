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

// errIsKey means that a certificate file contains only a private key.
var errIsKey = errors.New("it contains a private key and no certificate")

var (
	pemMarker = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)
	lineEnds  = regexp.MustCompile(`\s*\n\s*`)
)

// cleanPEM normalizes a PEM file for encoding/pem, which silently skips a block that is indented or
// whose markers share a line with anything else. That happens with a byte order mark, or when
// cat(1) joins files that lack a final newline.
func cleanPEM(contents []byte) []byte {
	text := pemMarker.ReplaceAll(input.FileText(contents), []byte("\n$0\n"))
	return lineEnds.ReplaceAll(text, []byte("\n"))
}

// parseCerts returns all certificates in a PEM file. It fails if there are none.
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

// certName returns a certificate's common name, or else its addresses, for use in messages.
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
