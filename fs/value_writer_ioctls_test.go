package fs

import (
	"testing"

	"github.com/lockfs/lockfs/fs/ioc"
)

func TestPiecesOfSeveralSendersAreNotMixed(t *testing.T) {
	senders := []partialValue{{7, 0, []byte("ab")}, {8, 0, []byte("cd")}, {8, 1, []byte("ef")}, {0, 2, []byte("gh")}}
	var p partialValues
	for offset := range uint64(2) {
		for _, s := range senders {
			all, isComplete, errno := p.addPiece(s.Process, ioc.Value{Offset: offset, Generation: s.Tag, Size: 2, Data: s.Bytes[offset:][:1]})
			if errno != 0 || isComplete != (offset == 1) || (isComplete && string(all) != string(s.Bytes)) {
				t.Errorf("addPiece %d of %q = %q, %v, %v; want the whole value after the last piece only", offset, s.Bytes, all, isComplete, errno)
			}
		}
	}
	if len(p) > 0 {
		t.Errorf("unfinished transfers = %v, want none", p)
	}
}
