package cluster

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Errors returned by Open and Node.Err, for use with errors.Is. Any other error from Open means
// that the data directory cannot be used in its current state.
var (
	ErrInUse   = storage.ErrInUse
	ErrRemoved = errors.New("removed") // the host was removed from its cluster
	ErrRefused = errors.New("refused") // the cluster refuses the host with its current settings
	ErrCopied  = errors.New("copied")  // another host has the same ID
	ErrDamaged = storage.ErrDamaged

	// ErrDiverged means that the host's state differs from the cluster's, for example because it has
	// applied entries that the cluster has lost.
	ErrDiverged = errors.New("diverged")
	// ErrReplaced means that a cluster restored from a snapshot has replaced the host's cluster, or
	// that the host has created a cluster by accident. It also matches ErrRemoved.
	ErrReplaced = fmt.Errorf("replaced and %w", ErrRemoved)

	// ErrNoAddress means that this machine does not have the configured address, or that a name
	// does not resolve. The condition may be temporary.
	ErrNoAddress = errors.New("no such address")
)

// ErrUnknownHost is returned by Node.RemoveHost if no host has the given name.
var ErrUnknownHost = replication.ErrUnknownHost

// kindError is an error that has its own message but matches a sentinel error under errors.Is.
// Unlike with an ordinary wrapped error, the message does not include the sentinel's text.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

func refusal(kind clusterpb.ErrorKind, format string, args ...any) *clusterpb.Error {
	return &clusterpb.Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

// printable makes a string from another host safe to print. It truncates the string to 1024 bytes
// and replaces non-printable characters, which a terminal might interpret.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(s[:min(len(s), 1024)], "?"))
}
