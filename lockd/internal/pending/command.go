package pending

import (
	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Result is the answer to a command.
type Result struct {
	Index      uint64 // of the log entry with the answer
	Ino        uint64 // the node that was made, that exists already, or that prevents the operation
	Generation uint64 // of the committed value
	Code       state.Code
	Session    uint64 // in which the command was answered
}

// Command is a command that the state has not answered yet. L is the caller's type for a lock,
// which this package only stores.
type Command[L any] struct {
	Body []byte // the command as EncodeCommand returns it
	// the command, to be encoded before its first proposal; nil: Body is set
	Unencoded *statepb.Command
	Seq       uint64 // its number in the session, 0: none yet
	Internal  bool   // no caller asked for it, and it makes sense in this session only
	Lock      L      // the lock under which it commits a value, if any
	Origin    any    // identifies the caller
	Session   uint64 // the only session in which it makes sense; 0: any
	// StartsEntry makes the command the first of its entry, so that it shares it with the next one.
	StartsEntry bool
	// OnLateAnswer is called with an answer that comes after its caller gave up. It is not called
	// if the host missed the answer.
	OnLateResult func(Result)

	done   chan struct{} // closed with the answer; nil: no caller waits
	result Result
	err    error
}

// Await makes the command one that a caller waits for, and returns a channel that is closed when it
// is finished.
func (c *Command[L]) Await() <-chan struct{} {
	c.done = make(chan struct{})
	return c.done
}

// IsAwaited reports whether a caller waits for the answer.
func (c *Command[L]) IsAwaited() bool { return c.done != nil }

// Abandon says that the caller has given up.
func (c *Command[L]) Abandon() { c.done = nil }

// Finish gives the answer, or an error instead of it, to the caller.
func (c *Command[L]) Finish(res Result, err error) {
	if c.done == nil {
		if c.OnLateResult != nil && err == nil {
			c.OnLateResult(res)
		}
		return
	}
	c.result, c.err = res, err
	close(c.done)
	c.done = nil
}

// Result returns the answer of a finished command. If the state refused the command, the error is
// its code.
func (c *Command[L]) Result() (Result, error) {
	if c.err != nil {
		return c.result, c.err
	}
	return c.result, c.result.Code.Err()
}

// size returns the length of the encoded command, or a lower bound while it is not encoded.
func (c *Command[L]) size() int {
	if c.Unencoded != nil {
		return proto.Size(c.Unencoded)
	}
	return len(c.Body)
}
