package pending

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A command is encoded once, by the goroutine of its caller. Each proposal puts the session and the
// number in front of the encoded body. So the caller may reuse its statepb.Command while the body
// is still under way, and nothing large is encoded twice or under a mutex.

// Field numbers of Batch and Command in state.proto.
const (
	entryVersion   protowire.Number = 1
	entryCommand   protowire.Number = 2
	commandSession protowire.Number = 1
	commandSeq     protowire.Number = 2
)

// EncodeCommand returns the encoding of a command without its session and number.
func EncodeCommand(cmd *statepb.Command) []byte {
	body, err := proto.Marshal(&statepb.Command{TimeUnixNs: cmd.TimeUnixNs, Op: cmd.Op})
	if err != nil {
		// names and values are byte strings, so every command can be encoded
		panic("lockd: encode a command: " + err.Error())
	}
	return body
}

// appendEntryStart appends the start of an entry of a format level.
func appendEntryStart(entry []byte, level uint32) []byte {
	entry = protowire.AppendTag(entry, entryVersion, protowire.VarintType)
	return protowire.AppendVarint(entry, uint64(level))
}

// appendCommand appends one command to an entry.
func appendCommand(entry []byte, session, seq uint64, body []byte) []byte {
	var header [2 * (1 + 10)]byte
	head := protowire.AppendTag(header[:0], commandSession, protowire.VarintType)
	head = protowire.AppendVarint(head, session)
	head = protowire.AppendTag(head, commandSeq, protowire.VarintType)
	head = protowire.AppendVarint(head, seq)
	entry = protowire.AppendTag(entry, entryCommand, protowire.BytesType)
	entry = protowire.AppendVarint(entry, uint64(len(head)+len(body)))
	entry = append(entry, head...)
	return append(entry, body...)
}

// commandOverhead is the most that appendCommand adds to a body.
const commandOverhead = 2*(1+10) + 1 + 10

// DecodeCommand returns the command of a body that EncodeCommand made.
func DecodeCommand(body []byte) (*statepb.Command, error) {
	cmd := new(statepb.Command)
	return cmd, proto.Unmarshal(body, cmd)
}
