package raftadapter

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func sampleMessage() appendMessage {
	return appendMessage{wantsResponse: true, AppendEntriesRequest: &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("h:1")},
		Term:      9, PrevLogEntry: 4, PrevLogTerm: 2, LeaderCommitIndex: 3,
		Entries: []*raft.Log{
			{Index: 5, Term: 8, Type: raft.LogNoop},
			{Index: 6, Term: 9, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(0, 7)},
		},
	}}
}

// TestLayoutOfAppendMessages checks the exact bytes of the wire format, which later versions must
// keep understanding.
func TestLayoutOfAppendMessages(t *testing.T) {
	const zeros = "\x00\x00\x00\x00\x00\x00\x00"
	const message = "\x00\x00\x00\x65\x01\x03" + "\x00\x00\x00\x01a" + "\x00\x00\x00\x03h:1" +
		zeros + "\x09" + zeros + "\x04" + zeros + "\x02" + zeros + "\x03" +
		zeros + "\x08" + "\x01" + zeros + "\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00" +
		zeros + "\x09" + "\x00" + zeros + "\x07" + "\x00\x00\x00\x01x" + "\x00\x00\x00\x04data"
	if got := sampleMessage().encode(nil); string(got) != message {
		t.Errorf("the message is %q, want %q", got, message)
	}
	if got, err := readAppendMessage(bytes.NewBufferString(message)); err != nil || !reflect.DeepEqual(got, sampleMessage()) {
		t.Errorf("it is read as %+v, %v", got.AppendEntriesRequest, err)
	}
	answer := raft.AppendEntriesResponse{Success: true, Term: 9, LastLog: 6}
	b := encodeAppendResponse(nil, &answer)
	if string(b) != "\x01"+zeros+"\x09"+zeros+"\x06" || !reflect.DeepEqual(decodeAppendResponse((*[appendResponseSize]byte)(b)), answer) {
		t.Errorf("the response is encoded as %q, which has the wrong layout or does not round-trip", b)
	}
}

func TestMalformedAppendMessageIsRefused(t *testing.T) {
	cutOff := sampleMessage().encode(nil)
	cutOff[3]--
	long := sampleMessage()
	for len(long.Entries) <= MaxAppendEntries {
		long.Entries = append(long.Entries, &raft.Log{})
	}
	for name, b := range map[string][]byte{
		"empty": {0, 0, 0, 0}, "too large": {0xff, 0, 0, 0}, "cut off": cutOff, "too many entries": long.encode(nil),
	} {
		if _, err := readAppendMessage(bytes.NewReader(b)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: readAppendMessage = %v, want ErrMalformed", name, err)
		}
	}
}

func FuzzAppendMessage(f *testing.F) {
	f.Add(sampleMessage().encode(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readAppendMessage(bytes.NewReader(b))
		if err != nil {
			return
		}
		if again, err := readAppendMessage(bytes.NewReader(m.encode(nil))); err != nil || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v is read back as %+v, %v", m.AppendEntriesRequest, again.AppendEntriesRequest, err)
		}
	})
}
