package state

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ErrNewerVersion is wrapped by the errors that [State.Apply] and [ReadSnapshot] return for data
// written by a newer version of lockfs.
var ErrNewerVersion = errors.New("written by a newer version of lockfs")

// ErrCorrupt is wrapped by the errors of [State.Apply] and [ReadSnapshot] for damaged data.
var ErrCorrupt = errors.New("corrupt")

// EncodeEntry encodes commands as a log entry, using the lowest format level that supports all of
// them.
func EncodeEntry(cmds []*statepb.Command) []byte {
	level := uint32(FirstLevel)
	for _, c := range cmds {
		level = max(level, levelOf(c))
	}
	b, err := proto.Marshal(&statepb.Batch{Version: level, Commands: cmds})
	if err != nil {
		// Marshal fails only on invalid UTF-8 in a string field, such as a host name.
		panic("lockfs: state: encode a batch: " + err.Error())
	}
	return b
}

// CheckEntry validates an entry that another host forwarded to the leader, before it is appended to
// the log. This is needed because an entry that cannot be applied would stop every host. If a state
// at the given format level could not apply the entry, the error wraps ErrCorrupt or
// ErrNewerVersion. CheckEntry also rejects an entry that raises the level, because only the leader
// knows whether all hosts support the next one.
func CheckEntry(entry []byte, level uint32) error {
	decoded, err := decodeEntry(entry, level)
	if err != nil {
		return err
	}
	for _, c := range decoded.Commands {
		if c.GetRaiseLevel() != nil {
			return errors.New("only the leader raises the format level")
		}
	}
	return nil
}

func decodeEntry(entry []byte, level uint32) (*statepb.Batch, error) {
	decoded := new(statepb.Batch)
	if err := proto.Unmarshal(entry, decoded); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if err := checkEntryFields(decoded); err != nil {
		return nil, err
	}
	if decoded.Version > level {
		return nil, fmt.Errorf("%w: the entry has format level %d, and the cluster has level %d", ErrCorrupt, decoded.Version, level)
	}
	return decoded, nil
}

// checkEntryFields returns an error if the entry has a version, command or field that this binary
// does not know, or a command that is too new for the entry's level.
func checkEntryFields(b *statepb.Batch) error {
	if b.Version < FirstLevel || b.Version > NewestLevel {
		return fmt.Errorf("%w: format level %d, this program reads level %d", ErrNewerVersion, b.Version, NewestLevel)
	}
	if err := checkFields(b); err != nil {
		return err
	}
	for i, c := range b.Commands {
		if err := checkCommand(c); err != nil {
			return fmt.Errorf("command %d: %w", i, err)
		}
		if level := levelOf(c); level > b.Version {
			return fmt.Errorf("%w: command %d belongs to format level %d, and the entry has level %d", ErrCorrupt, i, level, b.Version)
		}
	}
	return nil
}

func checkCommand(c *statepb.Command) error {
	if err := checkFields(c); err != nil {
		return err
	}

	m := c.ProtoReflect()
	field := m.WhichOneof(operationField)
	if field == nil {
		return fmt.Errorf("%w: no operation", ErrNewerVersion)
	}
	if err := checkFields(m.Get(field).Message().Interface()); err != nil {
		return err
	}

	switch op := c.Op.(type) { // nested messages
	case *statepb.Command_Acquire:
		return checkAllFields(op.Acquire.Steps)
	case *statepb.Command_Renew:
		return checkAllFields(op.Renew.Renewals)
	case *statepb.Command_Report:
		if err := checkAllFields(op.Report.Gone); err != nil {
			return err
		}
		return checkReportFields(op.Report.Set)
	case *statepb.Command_Tell:
		return checkAllFields(op.Tell.Told)
	case *statepb.Command_Commit:
		return checkFields(op.Commit.GetWrite())
	case *statepb.Command_Update:
		return checkAllFields(op.Update.Files)
	case *statepb.Command_Persist:
		return cmp.Or(checkFields(op.Persist.Holder), checkFields(op.Persist.Terms))
	case *statepb.Command_Adopt:
		return checkFields(op.Adopt.Holder)
	case *statepb.Command_Register:
		return checkFields(op.Register.Holder)
	case *statepb.Command_Keep:
		if err := checkFields(op.Keep.Ended); err != nil {
			return err
		}
		return checkAllFields(op.Keep.GetEnded().GetXattrs())
	case *statepb.Command_RaiseLevel:
		if op.RaiseLevel.Level > NewestLevel {
			return fmt.Errorf("%w: the cluster has format level %d from here on, this program reads level %d", ErrNewerVersion,
				op.RaiseLevel.Level, NewestLevel)
		}
	case *statepb.Command_EndSession:
		if r := op.EndSession.Reason; r < 0 || int(r) >= len(endReasons) {
			return fmt.Errorf("%w: reason %d to end a session", ErrNewerVersion, r)
		}
	}
	return nil
}

var operationField = (*statepb.Command)(nil).ProtoReflect().Descriptor().Oneofs().ByName("op")

func checkAllFields[M proto.Message](ms []M) error {
	for _, m := range ms {
		if err := checkFields(m); err != nil {
			return err
		}
	}
	return nil
}

// checkReportFields returns an error if a report, or a message nested in it, has unknown fields.
func checkReportFields(list []*statepb.Reported) error {
	for _, r := range list {
		if err := checkFields(r); err != nil {
			return err
		}
		if err := checkAllFields(r.GetHolds()); err != nil {
			return err
		}
		if err := checkAllFields(r.GetStalls()); err != nil {
			return err
		}
	}
	return nil
}

// checkFields returns an error that names the first unknown field of a message, or nil.
func checkFields(m proto.Message) error {
	r := m.ProtoReflect()
	u := r.GetUnknown()
	if len(u) == 0 {
		return nil
	}
	number, _, _ := protowire.ConsumeTag(u)
	return fmt.Errorf("%w: field %d of %s", ErrNewerVersion, number, r.Descriptor().Name())
}
