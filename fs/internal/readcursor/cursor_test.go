package readcursor

import "testing"

// A step is one read, while the file has the value latest.
type step struct {
	latest string
	read   Read
	want   string
}

func at(offset, size uint64) Read { return Read{Offset: offset, Size: size} }

const (
	block   = 4096
	oldList = "one\ntwo\n"
	newList = "first\nsecond\n"
)

// TestVersions also hands the cursor over after each read, as a reload would.
func TestVersions(t *testing.T) {
	whole := step{oldList, at(0, block), oldList}
	eof := step{oldList, at(8, block), ""}
	for name, steps := range map[string][]step{
		"reading on stays on the version": {
			{oldList, at(0, 3), "one"}, {newList, at(3, 3), "\ntw"}, {newList, at(6, 3), "o\n"}, {newList, at(8, 3), ""}},
		"a shell's loop stays on the version": {
			whole, {newList, at(4, block), "two\n"}, {newList, at(8, block), ""}},
		"so does a loop over NUL-terminated names": {
			{"a\x00b\x00", at(0, block), "a\x00b\x00"}, {newList, at(2, block), "b\x00"}},
		"or over any other delimiter":      {whole, {newList, at(6, block), "o\n"}},
		"or a count of bytes after a line": {whole, {newList, at(4, 2), "tw"}, {newList, at(6, block), "o\n"}},
		"a buffered reader gets no tail of another value": {
			whole, eof, {newList, at(8, block), ""}, {newList, at(8, block), ""}},
		"nor one of a value that grows from empty": {
			whole, eof, {"", at(8, block), ""}, {newList, at(8, block), ""}},

		"a loop sees appended lines":  {whole, {oldList + "3\n", at(4, block), "two\n3\n"}},
		"so does a reader at the end": {whole, {oldList + "3\n", at(8, block), "3\n"}},
		"and one after EOF":           {whole, eof, eof, {oldList + "3\n", at(8, block), "3\n"}},
		"tail -f resumes once a replaced value grows": {
			whole, eof, {newList, at(8, block), ""}, {newList + "3\n", at(8, block), "cond\n3\n"}},

		"the start is the latest":               {whole, {newList, at(0, block), newList}},
		"a repeated field is the latest":        {whole, {oldList, at(1, 2), "ne"}, {newList, at(1, 2), "ir"}},
		"an earlier field is the latest":        {{oldList, at(4, 2), "tw"}, {newList, at(1, 2), "ir"}},
		"a repeated offset is the latest":       {{oldList, at(4, block), "two\n"}, {newList, at(4, block), "t\nsecond\n"}},
		"a line after EOF is the latest":        {whole, eof, {newList, at(4, block), "t\nsecond\n"}},
		"an offset beyond the end is retried":   {{oldList, at(9, block), ""}, {newList, at(9, block), "ond\n"}},
		"an end that was sought is the latest":  {eof, {newList, at(8, block), "cond\n"}},
		"a read with O_SYNC never seeks back":   {whole, {newList, Read{Offset: 4, Size: block, IsSync: true}, "t\nsecond\n"}},
		"nor does it stay at EOF":               {whole, eof, {newList, Read{Offset: 8, Size: block, IsSync: true}, "cond\n"}},
		"a page is not cut short by a past EOF": {whole, eof, {newList, Read{Offset: 8, Size: block, IsPage: true}, "cond\n"}},

		"a linearizable mount seeks back": {whole, {newList, Read{Offset: 4, Size: block, IsLinearizable: true}, "two\n"}},
		"but does not stay at EOF":        {whole, eof, {newList, Read{Offset: 8, Size: block, IsLinearizable: true}, "cond\n"}},
	} {
		var cursor Cursor
		for i, s := range steps {
			data, after := cursor.Serve(s.read, []byte(s.latest))
			if string(data) != s.want {
				t.Errorf("%s: read %d = %q, want %q", name, i+1, data, s.want)
			}
			cursor = Import(after.Export())
		}
	}
}

func TestReadersThatUseTheSize(t *testing.T) {
	const sameSize = "six\nten\n"
	for name, steps := range map[string][]step{
		"one read of that size":        {{newList, at(0, 8), oldList}},
		"a buffered read":              {{newList, at(0, block), oldList}, {newList, at(8, block), ""}},
		"the last bytes":               {{newList, at(5, block), "wo\n"}},
		"tail of a short file":         {{newList, at(0, 8), oldList}, {newList, at(0, 8), oldList}, {newList, at(0, 8), "first\nse"}},
		"fseek to the end, and rewind": {{newList, at(6, 2), "o\n"}, {newList, at(0, block), oldList}},
		"tail of a long file": {
			{newList, at(6, 2), "o\n"}, {newList, at(3, 3), "\ntw"}, {newList, at(0, 3), "one"}, {newList, at(0, 3), "one"}, {newList, at(3, 5), "\ntwo\n"}},

		"a value of the same size is the latest": {{sameSize, at(0, 8), sameSize}},
		"so is one that has only grown":          {{oldList + "3\n", at(0, block), oldList + "3\n"}},
		"a second look is the latest":            {{oldList, at(0, block), oldList}, {newList, at(0, block), newList}},
		"so is one with the new size":            {{oldList, at(0, 8), oldList}, {newList, at(0, 13), newList}},
		"a page is the latest":                   {{newList, Read{Size: block, IsPage: true}, newList}},
	} {
		cursor := Import(Sized([]byte(oldList)).Export())
		for i, s := range steps {
			var data []byte
			if data, cursor = cursor.Serve(s.read, []byte(s.latest)); string(data) != s.want {
				t.Errorf("%s: read %d = %q, want %q", name, i+1, data, s.want)
			}
		}
	}
}

func TestOnlyAFinishedVersionCanBeDropped(t *testing.T) {
	_, halfway := Cursor{}.Serve(at(0, 4), []byte(oldList))
	if _, ok := halfway.WithoutVersion(); ok {
		t.Error("a cursor drops a version that it still needs")
	}

	_, finished := halfway.Serve(at(4, 4), []byte(oldList))
	smaller, ok := finished.WithoutVersion()
	data, _ := smaller.Serve(at(8, block), []byte(newList))
	if !ok || smaller.Version() != nil || len(data) != 0 {
		t.Errorf("at the end: ok = %v, version = %q, next read = %q; want true, nothing and EOF", ok, smaller.Version(), data)
	}
}

func TestPlaceholderOfAnOlderDaemonEndsTheValue(t *testing.T) {
	cursor := Import(Handover{Version: []byte{0}, Next: 8})
	if data, _ := cursor.Serve(at(8, block), []byte(newList)); len(data) != 0 {
		t.Errorf("read at the end = %q, want EOF", data)
	}
}
