package control

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A daemon can have several mounts. haveOneDaemon must recognize that they share a daemon.
func TestMountsOfOneDaemonAreRecognized(t *testing.T) {
	mount := func(pid string) Mount {
		m := Mount{Point: t.TempDir()}
		if err := os.MkdirAll(m.ControlPath(), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(m.ControlPath("status"), []byte("host=a\npid="+pid+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return m
	}
	one, two, other, gone := mount("1"), mount("1"), mount("2"), Mount{Point: t.TempDir()}
	if !haveOneDaemon("status", []Mount{one, two}) {
		t.Error("two mounts of one daemon count as different daemons")
	}
	if haveOneDaemon("status", []Mount{one, two, other}) || haveOneDaemon("status", []Mount{one, gone}) {
		t.Error("the mounts of two daemons, or a live and a dead mount, count as one daemon")
	}
}

func TestInnermostMount(t *testing.T) {
	mounts := []Mount{{Point: "/locks", Root: "/"}, {Point: "/mnt/with space", Root: "/"}, {Point: "/srv/db", Root: "/db"}}
	for _, c := range []struct {
		path, point, rel string
		ok               bool
	}{
		{"/locks", "/locks", "", true},
		{"/locks/db/orders", "/locks", "db/orders", true},
		{"/lockset", "", "", false},
		{"/mnt/with space/a", "/mnt/with space", "a", true},
		{"/srv/db/orders", "/srv/db", "db/orders", true},
	} {
		m, rel, ok := innermostMount(mounts, c.path)
		if m.Point != c.point || rel != c.rel || ok != c.ok {
			t.Errorf("innermostMount(%q) = %q, %q, %v; want %q, %q, %v", c.path, m.Point, rel, ok, c.point, c.rel, c.ok)
		}
	}
}

func TestParseEntry(t *testing.T) {
	for _, c := range []struct {
		name  string
		place int
		mode  queue.Mode
		who   string
		ok    bool
	}{
		{"EX@host1:4711", 0, queue.EX, "host1:4711", true},
		{"001.PR@host2:99", 1, queue.PR, "host2:99", true},
		{"1000.CW@a.b.c:1#12", 1000, queue.CW, "a.b.c:1", true},
		{"NL@host1:4711#2", 0, queue.NL, "host1:4711", true},
		{"002.PR.10-14@host1:1#2", 2, queue.PR, "host1:1", true},
		{"EX.100-@a.b:7", 0, queue.EX, "a.b:7", true},
		{"EX@host1:0#7", 0, queue.EX, "host1:0#7", true},
		{"001.EX.0-9@host1:0#7#2", 1, queue.EX, "host1:0#7", true},
		{"XX@host1:4711", 0, 0, "", false},
		{"EX@host1", 0, 0, "", false},
		{"EX@host1:x", 0, 0, "", false},
		{"orders", 0, 0, "", false},
	} {
		l, ok := parseEntry(c.name)
		if ok != c.ok || (ok && (l.QueuePosition != c.place || l.Mode != c.mode || l.HolderName() != c.who)) {
			t.Errorf("parseEntry(%q) = %+v, %v; want %+v", c.name, l, ok, c)
		}
	}
}

func TestParseWords(t *testing.T) {
	kind, fs := ParseWords(`blocking mode=EX wanted=PR by=host2:4711 comm=my\040tool path=/db/orders token=42` + "\n")
	out, err := json.Marshal(fs)
	if err != nil {
		t.Fatal(err)
	}
	want := `{"mode":"EX","wanted":"PR","by":"host2:4711","comm":"my tool","path":"/db/orders","token":42}`
	if kind != "blocking" || string(out) != want {
		t.Errorf("ParseWords = %s %s, want blocking %s", kind, out, want)
	}
}

// In JSON, a value that is not valid UTF-8 must get an extra field with its exact bytes, so that
// programs can tell such values apart. Valid values must not get this field.
func TestFieldsNotUTF8(t *testing.T) {
	out, err := json.Marshal(Fields{{"path", "/a\xff"}, {"to", "/\u202eä"}, {"pid", "7"}})
	// Go 1.26 escapes the replacement character, and 1.27 does not. Both decode to the same string.
	out = bytes.ReplaceAll(out, []byte("\ufffd"), []byte(`\ufffd`))
	if want := `{"path":"/a\ufffd","path-bytes":"L2H/","to":"/` + "\u202e" + `ä","pid":7}`; err != nil || string(out) != want {
		t.Errorf("json.Marshal = %s, %v; want %s", out, err, want)
	}
}

func FuzzParseWords(f *testing.F) {
	f.Add(`blocking mode=EX comm=x\377\4`)
	f.Add(`a =`)
	f.Fuzz(func(t *testing.T, line string) {
		_, fs := ParseWords(line)
		if out, err := json.Marshal(fs); err != nil || !json.Valid(out) {
			t.Errorf("the fields of %q encode as %s, %v; want valid JSON", line, out, err)
		}
	})
}
