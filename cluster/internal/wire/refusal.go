package wire

import (
	"errors"
	"fmt"
)

// Code is the reason for which a connection is refused. The numbers are part of the protocol.
type Code uint8

const (
	accepted     Code = 0
	Malformed    Code = 1 // the dialer's preface is malformed
	OtherVersion Code = 2 // the hosts use different versions of the protocol
	OtherCluster Code = 3 // the hosts belong to different clusters
	// Raft connections are only for members, and one of the hosts has not joined yet.
	NotMember Code = 4
	Removed   Code = 5  // the dialer was removed from the cluster
	SameHost  Code = 6  // another daemon has the same host ID: a data directory was copied
	NeedTLS   Code = 7  // the acceptor uses TLS, the dialer does not
	NoTLS     Code = 8  // the dialer uses TLS, the acceptor does not
	Busy      Code = 9  // the acceptor has too many connections
	Starting  Code = 10 // the acceptor is still starting
	// Certificate means that one host rejects the other's certificate. This is reported by TLS, not
	// by our own handshake.
	Certificate Code = 11
	NotLockfs   Code = 12 // the other side is not a lockfs daemon
	DialedSelf  Code = 13 // the host has dialed itself
	// OtherUser means that a host without TLS does not trust the other, which runs as another user or
	// cannot read its local secret. 0.13 refuses a reload that gets this code from its peers.
	OtherUser Code = 14
)

var codeNames = map[Code]string{
	accepted: "ok", Malformed: "malformed preface", OtherVersion: "another version", OtherCluster: "another cluster", NotMember: "no member",
	Removed: "removed", SameHost: "the same host id", NeedTLS: "TLS needed", NoTLS: "no TLS here", Busy: "busy",
	Starting: "starting", Certificate: "certificate", NotLockfs: "not lockfs", DialedSelf: "this host", OtherUser: "another user",
}

func (c Code) String() string {
	if s := codeNames[c]; s != "" {
		return s
	}
	return fmt.Sprintf("code %d", uint8(c))
}

// RefusedError describes a connection that was refused, either by this host or by the peer. Callers
// need not log it: this package has already done so, unless the peer is merely still starting.
type RefusedError struct {
	Code    Code
	Address string   // the peer's address
	Peer    Identity // the peer's identity, as far as it is known
	Text    string   // the reason and the remedy
}

func (e *RefusedError) Error() string { return fmt.Sprintf("connect to %s: %s", e.Address, e.Text) }

// IsRefusal reports whether err is a *RefusedError with code c.
func IsRefusal(err error, c Code) bool {
	r := (*RefusedError)(nil)
	return errors.As(err, &r) && r.Code == c
}

// idOrNone returns the ID for use in a message, or "(none)" if the ID is empty.
func idOrNone(id string) string {
	if id == "" {
		return "(none)"
	}
	return id
}

// refusalTexts returns two explanations of why a connection is refused. The first is sent to the
// dialer, and the second goes to the accepting host's log. In each text, the word "it" refers to
// the other host. pre is the dialer's preface, and self is the accepting host's identity.
func refusalTexts(c Code, pre preface, self Identity) (dialer, acceptor string) {
	switch c {
	case Malformed:
		return "it cannot understand this host's preface", "it sent a malformed preface"
	case OtherVersion:
		const s = "it uses protocol version %d, this host version %d; install the same version of lockfs on both"
		return fmt.Sprintf(s, Version, pre.version), fmt.Sprintf(s, pre.version, Version)
	case SameHost:
		const s = "it has the same host id as this host: one of the two data directories is a copy of the other; " +
			"run lockfs join --reset on the copy to add it as a new host"
		return s, s
	case DialedSelf:
		const s = "it is this host itself"
		return s, s
	case OtherCluster:
		const s = "it belongs to cluster %s and this host to cluster %s, and two clusters never merge: "
		return fmt.Sprintf(s+"to join that cluster start this host with --reset, else remove that address from its --join",
				self.Cluster, pre.from.Cluster),
			fmt.Sprintf(s+"to let it join this cluster start it with --reset, else remove this host's address from its --join",
				pre.from.Cluster, self.Cluster)
	case NotMember:
		return "this host is not a member of a cluster yet", "it is not a member of a cluster yet"
	case Removed:
		return "this host was removed from the cluster; to join again run lockfs join --reset with an invitation, or start it with --reset",
			"it was removed from the cluster; to let it join again run lockfs join --reset on it, or start it with --reset"
	case NeedTLS:
		return "it requires TLS and this host has none: start this host with --secret-file, or with --tls-ca, --tls-cert and --tls-key",
			"it has no TLS and this host requires it: start it with --secret-file, or with --tls-ca, --tls-cert and --tls-key"
	case NoTLS:
		return "it has no TLS and this host requires it: start it with --secret-file, or with --tls-ca, --tls-cert and --tls-key",
			"it requires TLS and this host has none: start this host with --secret-file, or with --tls-ca, --tls-cert and --tls-key"
	case Busy:
		return "it has too many connections; try again later", "this host has too many connections"
	case Starting:
		return "it is still starting", "this host is still starting"
	}
	return c.String(), c.String()
}
