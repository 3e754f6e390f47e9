package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// alpn is the application protocol negotiated in the TLS handshake. It keeps out connections from
// other services that use the same certificates.
const alpn = "lockfs"

// mutualTLS derives from c the client and server configurations for mutual TLS 1.3.
func mutualTLS(c *tls.Config) (client, server *tls.Config, err error) {
	server, client = c.Clone(), c.Clone()
	if server.ClientCAs == nil {
		server.ClientCAs = c.RootCAs
	}
	lacksRootCAs := c.RootCAs == nil && !c.InsecureSkipVerify
	if server.ClientCAs == nil || lacksRootCAs {
		return nil, nil, errors.New("TLS: no CA given; name the certificate of the cluster's CA with --tls-ca")
	}
	if len(c.Certificates) == 0 && (c.GetCertificate == nil || c.GetClientCertificate == nil) {
		return nil, nil, errors.New("TLS: no certificate of this host given; name it and its key with --tls-cert and --tls-key")
	}

	server.ClientAuth = tls.RequireAndVerifyClientCert
	server.SessionTicketsDisabled = true // every connection checks the certificate again
	for _, c := range []*tls.Config{client, server} {
		c.MinVersion = tls.VersionTLS13
		c.NextProtos = []string{alpn}
	}
	return client, server, nil
}

// acceptorTLSError returns the error for a failed TLS handshake on an incoming connection. If the
// dialer does not use TLS, it also sends a plaintext reply that says so.
func (p *Port) acceptorTLSError(raw net.Conn, err error) error {
	var header tls.RecordHeaderError
	if errors.As(err, &header) {
		if string(header.RecordHeader[:]) == magic[:len(header.RecordHeader)] {
			return p.refuse(raw, NeedTLS, preface{}, Identity{})
		}
		return &RefusedError{Code: NotLockfs, Address: raw.RemoteAddr().String(), Text: errNotLockfs.Error()}
	}

	text := ""
	switch {
	case errors.Is(err, io.EOF) || errors.Is(err, context.DeadlineExceeded) || isConnectionError(err):
		return err
	case isRemoteAlert(err):
		text = fmt.Sprintf("it does not accept this host's certificate (%v): %s", alertOf(err),
			p.certificateAdvice("both must have the same secret, or certificates of the cluster's CA that are valid for their addresses"))
	default:
		text = fmt.Sprintf("its certificate is not accepted (%v): it must have one of the cluster's CA, or the same secret", err)
	}
	return &RefusedError{Code: Certificate, Address: raw.RemoteAddr().String(), Text: text}
}

// dialerTLSError returns the error for a failed TLS handshake on an outgoing connection.
func (p *Port) dialerTLSError(address string, err error) error {
	var header tls.RecordHeaderError
	switch {
	case errors.As(err, &header):
		if string(header.RecordHeader[:]) == magic[:len(header.RecordHeader)] {
			text, _ := refusalTexts(NoTLS, preface{}, Identity{})
			return &RefusedError{Code: NoTLS, Address: address, Text: text}
		}
		return &RefusedError{Code: NotLockfs, Address: address, Text: errNotLockfs.Error()}
	case isRemoteAlert(err):
		return p.certificateRefused(address, err)
	case errors.Is(err, context.DeadlineExceeded): // the TCP handshake, whose packets are small, has succeeded
		return fmt.Errorf("connect to %s: TLS: %w (the daemon there is stalled, or an MTU is wrong)", address, err)
	case errors.Is(err, io.EOF) || isConnectionError(err) || errors.Is(err, context.Canceled):
		return fmt.Errorf("connect to %s: TLS: %w", address, err)
	}
	return &RefusedError{Code: Certificate, Address: address, Text: fmt.Sprintf("its certificate is not accepted (%v): it must have one of "+
		"the cluster's CA, valid for its address, or the same secret", err)}
}

// certificateRefused returns the error to report when a peer rejects this host's certificate. The
// err argument is the peer's TLS alert. In TLS 1.3, it comes from the dialer's first read rather
// than from the handshake.
func (p *Port) certificateRefused(address string, err error) error {
	return &RefusedError{Code: Certificate, Address: address, Text: fmt.Sprintf("it does not accept this host's certificate (%v): %s", alertOf(err),
		p.certificateAdvice("both must have the same secret, or certificates of the cluster's CA"))}
}

// certificateAdvice returns advice for the operator when a peer rejects this host's certificate.
// The result is the given default text, unless the certificate has expired. Expiry is checked
// locally because the peer's TLS alert does not always reveal it.
func (p *Port) certificateAdvice(usual string) string {
	for _, c := range p.config.TLS().Certificates {
		if len(c.Certificate) == 0 {
			continue
		}
		if own, err := x509.ParseCertificate(c.Certificate[0]); err == nil && time.Now().After(own.NotAfter) {
			return "it expired on " + own.NotAfter.UTC().Format(time.DateOnly) + "; make a new one with lockfs cert host and replace the old file"
		}
	}
	return usual
}

// isRemoteAlert reports whether err is a TLS alert from the other side.
func isRemoteAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// alertOf extracts the peer's TLS alert from err, which must satisfy isRemoteAlert.
func alertOf(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}

// isConnectionError reports whether err is an error of the TCP connection, not of TLS.
func isConnectionError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op != "remote error" && op.Op != "local error"
}
