package pending

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestEncode checks that a log entry assembled from separately encoded commands is identical to the
// one that state.EncodeEntry produces.
func TestEncode(t *testing.T) {
	cmds := []*statepb.Command{
		{Session: 1, Seq: 1, TimeUnixNs: 5, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}},
		{Session: 1<<64 - 1, Seq: 1<<64 - 1, TimeUnixNs: -1, Op: &statepb.Command_Commit{Commit: &statepb.Commit{
			Ino: 7, Change: &statepb.Commit_Whole{Whole: make([]byte, 300)},
		}}},
		{Session: 3, Seq: 9, Op: &statepb.Command_Make{Make: &statepb.Make{Parent: 1, Name: []byte("a\xff"), Lock: true}}},
	}

	size := 0
	entry := appendEntryStart(nil, state.FirstLevel)
	for _, cmd := range cmds {
		body := EncodeCommand(cmd)
		size += len(body) + commandOverhead
		entry = appendCommand(entry, cmd.Session, cmd.Seq, body)
	}
	if len(entry) > size+10 {
		t.Errorf("entry has %d bytes, more than the estimate of %d", len(entry), size)
	}

	var got, want statepb.Batch
	if err := proto.Unmarshal(entry, &got); err != nil {
		t.Fatal(err)
	}
	if err := proto.Unmarshal(state.EncodeEntry(cmds), &want); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(&got, &want) {
		t.Errorf("decoded entry = %v\nwant %v", &got, &want)
	}
}
