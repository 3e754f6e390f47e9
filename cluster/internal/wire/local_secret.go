package wire

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// Without TLS, the kernel can tell which user a peer runs as, but root in a container that shares
// the machine's network is root too. What it lacks is the data directory. A host therefore keeps a
// secret there, and every peer proves that it can read it. Hosts need no common secret that way, and
// a peer that passes could have read the log from the disk anyway.
//
// The proofs are exchanged before the preface:
//
//	dialer                                        acceptor
//	a preface with the purpose secretExchange ──►
//	                                          ◄── a reply; its directory and nonce
//	the dialed address, a proof;
//	its directory and nonce                   ──►
//	                                          ◄── a reply; a proof
//
// A host without a secret names no directory, and gets an empty proof. It does not start the
// exchange either, because 0.13 does not know it. If it is refused, it starts the exchange on the
// same connection, and then repeats its preface.
//
// A proof covers its sender's role and the dialed address. An impostor that gets a host to talk to
// it therefore cannot pass that host's proof on to another.

// A LocalSecret is a secret in a host's data directory. The zero value means that there is none.
type LocalSecret struct {
	Dir   string // absolute, because the peers look for it
	Value []byte
}

// A challenge asks the peer to prove that it can read the secret in a directory.
type challenge struct{ dir, nonce string }

// A prover says which end of which connection gives a proof.
type prover struct{ role, dialedAddress string }

const (
	dialerRole   = "dialer"
	acceptorRole = "acceptor"
)

// The texts of refusals. In each, "it" is the other host.
const (
	secretRemedy = "hosts without a shared secret must run on one machine and see each other's data directories; " +
		"to add a host that does not, such as a container, use lockfs invite and lockfs join, or give all hosts the same --secret-file"
	ownProofFailed  = "this host cannot read the other's data directory: " + secretRemedy
	peerProofFailed = "it cannot read this host's data directory: " + secretRemedy

	oldVersionRemedy = "upgrade it first, or give all hosts the same --secret-file; see lockfs help upgrading"
	peerGivesNoProof = "it does not prove that it can read this host's data directory, probably because it runs 0.13 or older: " + oldVersionRemedy
	ownProofMissing  = "it admits only hosts that prove that they can read its data directory, which this version of lockfs cannot do: " +
		"use 0.14 or later, or give all hosts the same --secret-file"
)

func (s LocalSecret) exists() bool { return s.Value != nil }

func (s LocalSecret) newChallenge() challenge { return challenge{dir: s.Dir, nonce: rand.Text()} }

// acceptsProof reports whether a proof answers a challenge for this secret.
func (s LocalSecret) acceptsProof(proof string, c challenge, from prover) bool {
	return !s.exists() || hmac.Equal([]byte(proof), []byte(from.sign(s.Value, c)))
}

func (from prover) sign(secret []byte, c challenge) string {
	mac := hmac.New(sha256.New, secret)
	mac.Write(appendFields(nil, from.role, from.dialedAddress, c.nonce))
	return string(mac.Sum(nil))
}

// prove returns the proof that a peer has asked for, or "" if this host cannot read the secret. A
// peer on another machine cannot make this host look for a file.
func (p *Port) prove(conn net.Conn, c challenge, as prover) string {
	isLocal := p.config.OwnUserOnly || ipOf(conn.RemoteAddr()).IsLoopback()
	if c.dir == "" || !isLocal || p.config.ReadSecret == nil {
		return ""
	}
	secret, err := p.config.ReadSecret(c.dir)
	if err != nil {
		return ""
	}
	return as.sign(secret, c)
}

// sendProvenPreface is sendPreface for a connection without TLS. It exchanges proofs first, if either
// host has a secret.
func (p *Port) sendProvenPreface(ctx context.Context, conn net.Conn, address string, pre preface) (prefaceReply, error) {
	if p.config.Secret.exists() {
		if err := p.exchangeProofsAsDialer(ctx, conn, address); err != nil {
			return prefaceReply{}, err
		}
		return p.sendPreface(ctx, conn, address, pre)
	}

	reply, err := p.sendPreface(ctx, conn, address, pre)
	if err != nil || reply.code != OtherUser {
		return reply, err
	}
	switch err := p.exchangeProofsAsDialer(ctx, conn, address); {
	case err == nil:
		return p.sendPreface(ctx, conn, address, pre)
	case IsRefusal(err, OtherUser), ctx.Err() != nil:
		return prefaceReply{}, err
	}
	return reply, nil // the acceptor has hung up, because it objects to this host's user
}

// exchangeProofsAsDialer returns nil if both hosts accept the other's proof.
func (p *Port) exchangeProofsAsDialer(ctx context.Context, conn net.Conn, address string) error {
	var theirs challenge
	request := preface{version: Version, purpose: secretExchange}.encode()
	if err := p.askAcceptor(ctx, conn, address, request, &theirs.dir, &theirs.nonce); err != nil {
		return err
	}

	var theirProof string
	own := p.config.Secret.newChallenge()
	request = appendFields(nil, address, p.prove(conn, theirs, prover{dialerRole, address}), own.dir, own.nonce)
	if err := p.askAcceptor(ctx, conn, address, request, &theirProof); err != nil {
		return err
	}
	if !p.config.Secret.acceptsProof(theirProof, own, prover{acceptorRole, address}) {
		return &RefusedError{Code: OtherUser, Address: address, Text: peerProofFailed}
	}
	return nil
}

// askAcceptor sends one of the dialer's messages, and reads the response into the given fields. The
// acceptor has proved nothing yet, so its refusal never gets a code that would stop this host.
func (p *Port) askAcceptor(ctx context.Context, conn net.Conn, address string, request []byte, fields ...*string) error {
	if _, err := conn.Write(request); err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	reply, err := readPrefaceReply(conn)
	if err != nil {
		return p.missingReplyError(ctx, address, err)
	}

	switch reply.code {
	case accepted:
	case NeedTLS, OtherVersion:
		return &RefusedError{Code: reply.code, Address: address, Text: reply.text}
	case Malformed:
		return &RefusedError{Code: OtherUser, Address: address, Text: peerGivesNoProof}
	default:
		return &RefusedError{Code: OtherUser, Address: address, Text: reply.text}
	}

	if err := readFields(conn, fields...); err != nil {
		return p.missingReplyError(ctx, address, err)
	}
	noteStep(ctx)
	return nil
}

// readProvenPreface reads the preface of a connection without TLS. It exchanges proofs first, if
// either host has a secret.
func (p *Port) readProvenPreface(conn net.Conn) (preface, error) {
	pre, err := readPreface(conn)
	if err != nil {
		return pre, err
	}

	if pre.purpose != secretExchange {
		if !p.config.Secret.exists() {
			return pre, nil
		}
		// If the write fails, so does the read.
		_, _ = conn.Write(prefaceReply{version: Version, code: OtherUser, text: ownProofMissing}.encode())
		if next, err := readPreface(conn); err != nil || next.purpose != secretExchange {
			return preface{}, &RefusedError{Code: OtherUser, Address: conn.RemoteAddr().String(), Text: peerGivesNoProof}
		}
	}

	if err := p.exchangeProofsAsAcceptor(conn); err != nil {
		return preface{}, err
	}
	return readPreface(conn)
}

// exchangeProofsAsAcceptor returns nil if this host accepts the dialer's proof, and has sent its own.
func (p *Port) exchangeProofsAsAcceptor(conn net.Conn) error {
	accept := func(fields ...string) error {
		_, err := conn.Write(appendFields(prefaceReply{version: Version}.encode(), fields...))
		return err
	}
	own := p.config.Secret.newChallenge()
	if err := accept(own.dir, own.nonce); err != nil {
		return err
	}

	var address, theirProof string
	var theirs challenge
	if err := readFields(conn, &address, &theirProof, &theirs.dir, &theirs.nonce); err != nil {
		return err
	}
	if address != p.config.Advertise.String() && address != conn.LocalAddr().String() {
		const remedy = ": behind a proxy, pass the proxy's address with --advertise"
		return refuseProof(conn, "it does not have the address that this host has dialed"+remedy,
			"it has dialed "+sanitize(address)+", which is not this host's address"+remedy)
	}
	if !p.config.Secret.acceptsProof(theirProof, own, prover{dialerRole, address}) {
		return refuseProof(conn, ownProofFailed, peerProofFailed)
	}
	return accept(p.prove(conn, theirs, prover{acceptorRole, address}))
}

// refuseProof tells the dialer why it is refused, without revealing this host's identity. It returns
// the error for this host's log.
func refuseProof(conn net.Conn, dialerText, acceptorText string) error {
	if _, err := conn.Write(prefaceReply{version: Version, code: OtherUser, text: dialerText}.encode()); err == nil {
		awaitHangup(conn)
	}
	return &RefusedError{Code: OtherUser, Address: conn.RemoteAddr().String(), Text: acceptorText}
}

// maxField is the maximum length of a field in bytes. It is that of a path.
const maxField = 4096

// appendFields encodes each field as its length (u16) and its bytes.
func appendFields(b []byte, fields ...string) []byte {
	for _, field := range fields {
		b = binary.BigEndian.AppendUint16(b, uint16(len(field)))
		b = append(b, field...)
	}
	return b
}

func readFields(r io.Reader, fields ...*string) error {
	for _, field := range fields {
		var length uint16
		if err := binary.Read(r, binary.BigEndian, &length); err != nil {
			return err
		}
		if length > maxField {
			return errMalformed
		}
		b := make([]byte, length)
		if _, err := io.ReadFull(r, b); err != nil {
			return err
		}
		*field = string(b)
	}
	return nil
}
