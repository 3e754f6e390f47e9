package input

import (
	"os"
	"os/user"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// wordOrBool is a custom flag type that reports its type as "bool" but accepts any word, like
// --take-over.
type wordOrBool string

func (w *wordOrBool) Type() string          { return "bool" }
func (w *wordOrBool) String() string        { return string(*w) }
func (w *wordOrBool) Set(text string) error { *w = wordOrBool(text); return nil }

func TestFlagsAcceptWhatPeopleType(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/me")
	fixture.Must(t, os.MkdirAll("~/old", 0o700))
	fixture.Must(t, os.Mkdir("old\r", 0o700))
	root, err := user.Lookup("root")
	fixture.Must(t, err)
	for _, c := range []struct{ flag, text, want, err string }{
		{"ttl", "5", "5s", ""},
		{"ttl", "7d", "168h0m0s", ""},
		{"ttl", "1,5", "", "expected seconds"},
		{"on", "Yes", "true", ""},
		{"on", "off\r", "false", ""},
		{"on", "maybe", "", "expected true or false"},
		{"own", "if-running", "if-running", ""},
		{"count", "010", "10", ""},
		{"count", "00", "0", ""},
		{"count", " 1_000 ", "1000", ""},
		{"count", "1.5e+06", "1500000", ""},
		{"count", "0x10", "16", ""},
		{"count", "1.000", "", "invalid syntax"},
		{"count", "1,000", "", "invalid syntax"},
		{"name", " ~/x ", " ~/x ", ""},
		{"dir", "", "", ""},
		{"dir", "a b/c~/d$", "a b/c~/d$", ""},
		{"dir", "~/x", "/home/me/x", ""},
		{"dir", "~root/x", root.HomeDir + "/x", ""},
		{"dir", "/d\r", "/d", ""},
		{"dir", "\"~/a b\"\r", "/home/me/a b", ""},
		{"dir", "\u00a0/d\u200b", "/d", ""},
		{"dir", "~/old", "~/old", ""},
		{"dir", "old\r", "old\r", ""},
		{"dir", "\r", "", "blank"},
		{"dir", "~no-such-user/x", "", "home directory ~no-such-user"},
		{"dir", "$HOME/x", "", "variables are not expanded"},
		{"dir", "/srv/${NAME}", "", "variables are not expanded"},
		{"dir", "/a\nb", "", "control character"},
		{"dir", "“/d”", "", "quotation mark"},
	} {
		f := pflag.NewFlagSet("", pflag.ContinueOnError)
		f.Duration("ttl", 0, "")
		f.Bool("on", false, "")
		f.Int("count", 0, "")
		f.String("name", "", "a `NAME`")
		f.String("dir", "", "a `DIR`")
		f.Var(new(wordOrBool), "own", "")
		AcceptAsTyped(f)
		err := f.Set(c.flag, c.text)
		got := f.Lookup(c.flag).Value.String()
		if (c.err == "" && (err != nil || got != c.want)) || (c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err))) {
			t.Errorf("--%s %q: %q, %v; want %q%s", c.flag, c.text, got, err, c.want, c.err)
		}
	}
}

func TestFileText(t *testing.T) {
	for _, contents := range []string{
		"ä\nb\n", "\ufeffä\r\n\ufeffb\r\n", "ä\rb\r", "\xff\xfe\xe4\x00\r\x00\n\x00b\x00\n\x00", "\xfe\xff\x00\xe4\x00\n\x00b\x00\n",
	} {
		if got := string(FileText([]byte(contents))); got != "ä\nb\n" {
			t.Errorf("FileText(%q) = %q, want %q", contents, got, "ä\nb\n")
		}
	}
}
