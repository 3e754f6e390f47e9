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

// The kinds of errors of Open and Node.Err, for errors.Is. Every other error of Open means that the
// directory cannot be used as it is.
var (
	ErrInUse   = storage.ErrInUse
	ErrRemoved = errors.New("removed") // the host was removed from its cluster
	ErrRefused = errors.New("refused") // the cluster refuses the host as it is
	ErrCopied  = errors.New("copied")  // another host has the same ID
	ErrDamaged = storage.ErrDamaged

	// the host has applied entries that the cluster has lost
	ErrDiverged = errors.New("diverged")
	// a restored cluster has replaced the host's; it is also an ErrRemoved
	ErrReplaced = fmt.Errorf("replaced and %w", ErrRemoved)

	// this machine does not have an address, or a name is not known; later it may be
	ErrNoAddress = errors.New("no such address")
)

// ErrUnknownHost is the kind of the error of Node.RemoveHost for a name that no host has.
var ErrUnknownHost = replication.ErrUnknownHost

// kindError is an error of a kind. Its text alone tells the user everything.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

func refusal(kind clusterpb.ErrorKind, format string, args ...any) *clusterpb.Error {
	return &clusterpb.Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

// printable replaces what a terminal would interpret in a text of another host, and cuts it to 1024
// bytes.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(s[:min(len(s), 1024)], "?"))
}
