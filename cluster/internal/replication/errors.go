package replication

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Errors that a proposal can fail with. After any of them, the entry may still be applied later.
// Resending its commands is harmless, because the state applies each of a session's commands only
// once.
var (
	ErrClosed   = raftadapter.ErrClosed
	ErrNoLeader = errors.New("the cluster currently has no leader")
	ErrTooMany  = errors.New("too many proposals are waiting")
	ErrTooBig   = errors.New("the entry is too big")
)

// The reasons why a host cannot leave or be removed.
var (
	ErrAlive       = errors.New("the host seems to be alive")
	ErrUnknownHost = errors.New("no host of the cluster has that name")
	ErrQuorum      = errors.New("the cluster would be without a quorum")
)

// wireKinds lists the sentinel errors that keep their identity when they are sent to another host,
// so that errors.Is still matches them there.
var wireKinds = []struct {
	err  error
	kind clusterpb.ErrorKind
}{
	{storage.ErrNoSpace, clusterpb.ErrorKind_NO_SPACE},
	{ErrTooMany, clusterpb.ErrorKind_TOO_MANY},
	{ErrTooBig, clusterpb.ErrorKind_TOO_BIG},
	{ErrNoLeader, clusterpb.ErrorKind_NOT_LEADER},
	{ErrAlive, clusterpb.ErrorKind_ALIVE},
	{ErrUnknownHost, clusterpb.ErrorKind_UNKNOWN_HOST},
	{ErrQuorum, clusterpb.ErrorKind_QUORUM},
	{ErrClosed, clusterpb.ErrorKind_NOT_LEADER}, // the sender is stopping, not the receiver
}

// EncodeError converts err to its protobuf form, for sending to another host.
func EncodeError(err error) *clusterpb.Error {
	for _, k := range wireKinds {
		if errors.Is(err, k.err) {
			return &clusterpb.Error{Kind: k.kind, Text: err.Error()}
		}
	}
	return &clusterpb.Error{Kind: clusterpb.ErrorKind_OTHER, Text: err.Error()}
}

// KindOf returns the sentinel error that corresponds to an error kind from another host, or nil if
// there is none.
func KindOf(kind clusterpb.ErrorKind) error {
	for _, k := range wireKinds {
		if k.kind == kind {
			return k.err
		}
	}
	return nil
}

// decodeError returns the error that the leader sent.
func decodeError(e *clusterpb.Error) error {
	if kind := KindOf(e.GetKind()); kind != nil {
		return fmt.Errorf("%w (the leader says: %s)", kind, e.GetText())
	}
	return fmt.Errorf("the leader says: %s", e.GetText())
}

// IsNotLeader reports whether a stream ended because it was canceled or the other host is not the
// leader. This is routine and need not be logged.
func IsNotLeader(err error) bool {
	return errors.Is(err, context.Canceled) || status.Code(err) == codes.FailedPrecondition || status.Code(err) == codes.Canceled
}
