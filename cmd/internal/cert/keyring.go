package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
)

// A Keyring holds the host certificate, trusted CAs and gossip keys derived from a host's secrets.
type Keyring struct {
	// GossipKeys has one key per secret. Messages are encrypted with the first key, and can be
	// decrypted with any of them.
	GossipKeys [][]byte

	cert        *tls.Certificate // nil if the certificate comes from own
	authorities []*x509.Certificate
	own         *Source // nil unless OwnCertificates is among the secrets
}

// HostCredentials holds a host's explicitly configured certificate files and gossip key. They are
// the alternative to credentials that are derived from a shared secret. See [OwnCertificates].
type HostCredentials struct {
	Source    *Source
	GossipKey []byte
}

// NewKeyring returns a Keyring with the gossip keys and certificates derived from the given
// secrets. This host's certificate is issued for the given IP address or DNS name, which must be
// the one that other hosts connect to.
//
// The list of secrets may include the special value [OwnCertificates]. For that entry, NewKeyring
// uses the given HostCredentials instead of deriving anything.
func NewKeyring(secrets Secrets, host string, own HostCredentials) (_ *Keyring, err error) {
	if slices.Contains(secrets, OwnCertificates) && (own.Source == nil || len(own.GossipKey) == 0) {
		return nil, errors.New(`its line "` + ownCertificatesLine + `" stands for --tls-ca, --tls-cert, --tls-key and --gossip-key-file; set all four, or remove the line`)
	}

	k := &Keyring{}
	for _, s := range secrets {
		if s == OwnCertificates {
			k.GossipKeys, k.own = append(k.GossipKeys, own.GossipKey), own.Source
			continue
		}
		ca, _, err := s.authority()
		if err != nil {
			return nil, err
		}
		k.GossipKeys, k.authorities = append(k.GossipKeys, s.derive("gossip key")), append(k.authorities, ca)
	}

	if secrets[0] != OwnCertificates {
		k.cert, err = secrets[0].newHostCert(host)
	}
	return k, err
}

// TLS returns the configuration for a new connection between hosts.
func (k *Keyring) TLS() *tls.Config {
	cert, roots := k.cert, x509.NewCertPool()
	if k.own != nil {
		own := k.own.refresh()
		if roots = own.roots.Clone(); cert == nil {
			cert = own.cert
		}
	}
	for _, ca := range k.authorities {
		roots.AddCert(ca)
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*cert}, RootCAs: roots, ClientCAs: roots}
}
