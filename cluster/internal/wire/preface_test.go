package wire

import (
	"strings"
	"testing"
)

func FuzzPreface(f *testing.F) {
	f.Add(preface{Version, Raft, Identity{"c", "a"}, 7}.encode())
	f.Add(preface{Version, RPC, Identity{"", "a"}, 7}.encode())
	f.Add([]byte("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := strings.NewReader(string(b))
		p, err := readPreface(r)
		if err != nil {
			return
		}
		if p.version == Version {
			if err := p.from.validate(); err != nil {
				t.Fatal(err)
			}
			if got := string(p.encode()); got != string(b[:len(b)-r.Len()]) {
				t.Fatalf("%q encodes as %q", b, got)
			}
		}
	})
}

func FuzzAnswer(f *testing.F) {
	f.Add(prefaceReply{Version, accepted, Identity{"c", "a"}, ""}.encode())
	f.Add(prefaceReply{Version, OtherCluster, Identity{"c", "a"}, "no"}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := readPrefaceReply(strings.NewReader(string(b)))
		if err != nil {
			return
		}
		if len(a.text) > maxText || sanitize(a.text) != a.text {
			t.Fatalf("the reply's text %q is not sanitized", a.text)
		}
		again, err := readPrefaceReply(strings.NewReader(string(a.encode())))
		if err != nil || again != a {
			t.Fatalf("%+v is read back as %+v, %v", a, again, err)
		}
	})
}
