package pending

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A command is encoded once, on its caller's goroutine. Each proposal only prepends the session and
// sequence number to the encoded body. The caller may therefore reuse its statepb.Command while the
// command is in flight, and nothing large is encoded twice or under a mutex.

// Field numbers of Batch and Command in state.proto.
const (
	entryVersion   protowire.Number = 1
	entryCommand   protowire.Number = 2
	commandSession protowire.Number = 1
	commandSeq     protowire.Number = 2
)

// EncodeCommand encodes a command without its session and sequence number.
func EncodeCommand(cmd *statepb.Command) []byte {
	body, err := proto.Marshal(&statepb.Command{TimeUnixNs: cmd.TimeUnixNs, Op: cmd.Op})
	if err != nil {
		// Names and values are bytes fields, with no UTF-8 check, so encoding cannot fail.
		panic("lockd: encode a command: " + err.Error())
	}
	return body
}

// appendEntryStart appends an entry's header, which contains its format level.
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

// commandOverhead is the maximum number of bytes that appendCommand adds to a body.
const commandOverhead = 2*(1+10) + 1 + 10

// DecodeCommand decodes a body produced by EncodeCommand.
func DecodeCommand(body []byte) (*statepb.Command, error) {
	cmd := new(statepb.Command)
	err := proto.Unmarshal(body, cmd)
	return cmd, err
}
