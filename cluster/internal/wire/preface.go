package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Version is the protocol version, which covers the preface and all messages after it.
const Version = 1

// Purpose is what a connection is for.
type Purpose uint8

const (
	Raft Purpose = 1 // raft's transport
	RPC  Purpose = 2 // gRPC
	// Appends carries pipelined entries from the leader to a follower. Older versions do not
	// support it; see appendsOffer.
	Appends Purpose = 3
	// secretExchange starts the exchange of proofs (local_secret.go). Such a preface names no host,
	// and the real one follows.
	secretExchange Purpose = 0x80
)

// appendsOffer is the text that a host puts in a successful handshake reply to say that it accepts
// separate connections for pipelined entries (see Appends). Older versions ignore it.
const appendsOffer = "appends"

// needsMembers reports whether a connection for this purpose requires both hosts to be members of
// the cluster.
func (p Purpose) needsMembers() bool { return p == Raft || p == Appends }

func (p Purpose) String() string {
	switch p {
	case Raft:
		return "raft"
	case RPC:
		return "rpc"
	case Appends:
		return "appends"
	}
	return fmt.Sprintf("purpose %d", uint8(p))
}

// Identity identifies a host.
type Identity struct {
	Cluster string // ID; empty if the host is not a member of a cluster yet
	Host    string // ID
}

// maxID is the maximum length of an ID in bytes.
const maxID = 64

// validate returns an error if an ID is missing, too long or not printable ASCII.
func (id Identity) validate() error {
	switch {
	case id.Host == "":
		return errors.New("no host id")
	case len(id.Host) > maxID || len(id.Cluster) > maxID:
		return fmt.Errorf("an id of more than %d bytes", maxID)
	}
	for _, s := range []string{id.Host, id.Cluster} {
		for _, c := range []byte(s) {
			if c <= ' ' || c > '~' {
				return fmt.Errorf("the id %q has invalid bytes", s)
			}
		}
	}
	return nil
}

// magic starts every preface and every reply. No TLS record starts with it.
//
// The dialer sends a preface. Every protocol version must keep the first two fields:
//
//	magic "lockfs"  version (u8)  purpose (u8)  remaining length (u8)
//	len (u8) cluster  len (u8) host  port ID (u64)
//
// The port ID is a random number that identifies the dialer's Port. If the acceptor has the same
// host ID and the same port ID, the host has dialed itself.
//
// The acceptor sends a reply. Every protocol version must keep all of it:
//
//	magic "lockfs"  version (u8)  code (u8)  remaining length (u16)
//	len (u8) cluster  len (u8) host  text
const magic = "lockfs"

const (
	prefaceHead  = len(magic) + 3
	replyHead    = len(magic) + 4
	maxText      = 512
	maxReplySize = 2 + 2*maxID + maxText
)

// preface is the first message of a connection, from the dialer.
type preface struct {
	version uint8
	purpose Purpose
	from    Identity
	portID  uint64
}

func (p preface) encode() []byte {
	body := binary.BigEndian.AppendUint64(appendIdentity(nil, p.from), p.portID)
	b := append([]byte(magic), p.version, byte(p.purpose), byte(len(body)))
	return append(b, body...)
}

var (
	errNotLockfs = errors.New("it does not speak the protocol of lockfs")
	errMalformed = errors.New("it sent a malformed preface")
)

// foreignBytes is the error for a message that does not start with the protocol's magic string.
type foreignBytes struct{ head []byte }

func (e *foreignBytes) Error() string { return errNotLockfs.Error() }
func (e *foreignBytes) Unwrap() error { return errNotLockfs }

// isTLS reports whether the bytes are the start of a TLS handshake.
func (e *foreignBytes) isTLS() bool {
	return len(e.head) >= 2 && e.head[0] == 0x16 && e.head[1] == 0x03
}

// readPreface reads a preface, without reading past its end. If the version differs from this
// host's, it reads only the fixed-size header.
func readPreface(r io.Reader) (preface, error) {
	var head [prefaceHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return preface{}, err
	}
	if string(head[:len(magic)]) != magic {
		return preface{}, &foreignBytes{bytes.Clone(head[:])}
	}

	p := preface{version: head[len(magic)], purpose: Purpose(head[len(magic)+1])}
	if p.version != Version {
		return p, nil
	}

	body := make([]byte, head[len(magic)+2])
	if _, err := io.ReadFull(r, body); err != nil {
		return p, err
	}

	if p.purpose == secretExchange {
		return p, nil
	}

	var err error
	p.from, body, err = cutIdentity(body)
	isKnownPurpose := p.purpose >= Raft && p.purpose <= Appends
	if err != nil || len(body) != 8 || !isKnownPurpose {
		return p, errMalformed
	}
	p.portID = binary.BigEndian.Uint64(body)
	if err := p.from.validate(); err != nil {
		return p, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return p, nil
}

// prefaceReply is the acceptor's reply to a preface.
type prefaceReply struct {
	version uint8
	code    Code
	from    Identity
	text    string
}

func (a prefaceReply) encode() []byte {
	body := append(appendIdentity(nil, a.from), sanitize(a.text)...)
	b := append([]byte(magic), a.version, byte(a.code))
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	return append(b, body...)
}

// readPrefaceReply reads the reply to a preface, without reading past its end.
func readPrefaceReply(r io.Reader) (prefaceReply, error) {
	var head [replyHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return prefaceReply{}, err
	}
	if string(head[:len(magic)]) != magic {
		return prefaceReply{}, &foreignBytes{bytes.Clone(head[:])}
	}

	a := prefaceReply{version: head[len(magic)], code: Code(head[len(magic)+1])}
	n := binary.BigEndian.Uint16(head[len(magic)+2:])
	if n > maxReplySize {
		return a, errMalformed
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return a, err
	}

	from, text, err := cutIdentity(body)
	if err != nil || (from.Host != "" && from.validate() != nil) {
		return a, errMalformed
	}
	a.from = from
	a.text = sanitize(string(text))
	return a, nil
}

func appendIdentity(b []byte, id Identity) []byte {
	for _, s := range []string{id.Cluster, id.Host} {
		b = append(b, byte(len(s)))
		b = append(b, s...)
	}
	return b
}

func cutIdentity(b []byte) (id Identity, rest []byte, err error) {
	for _, field := range []*string{&id.Cluster, &id.Host} {
		if len(b) == 0 || int(b[0]) > maxID || len(b) < 1+int(b[0]) {
			return id, b, errMalformed
		}
		*field, b = string(b[1:1+b[0]]), b[1+b[0]:]
	}
	return id, b, nil
}

// sanitize makes text from another host safe to log: bounded in length, valid UTF-8 and printable.
func sanitize(s string) string {
	s = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s[:min(len(s), maxText)])
	for len(s) > maxText {
		_, n := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-n]
	}
	return s
}
