package notice_test

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

func TestNoticeText(t *testing.T) {
	for _, test := range []struct {
		n    notice.Notice
		want string
	}{
		{notice.Notice{
			Kind: notice.Blocking, Mode: queue.EX, Wanted: queue.PR, By: notice.ProcessIdentity{Host: "host2", PID: 4711, Comm: "backup"},
			Path: "/db/orders", Token: 77,
		}, "blocking mode=EX wanted=PR by=host2:4711 comm=backup path=/db/orders token=77"},
		{notice.Notice{Kind: notice.Overflow, Count: 3}, "overflow n=3"},
		{notice.Notice{Kind: notice.Value, Path: "/a", Generation: 9, By: notice.ProcessIdentity{Host: "h"}}, "value by=h path=/a generation=9"},
		{notice.Notice{Kind: notice.Renamed, Path: "/a b", To: "/c\n=d", Dir: true}, `renamed path=/a\040b to=/c\012=d dir=1`},
		{notice.Notice{Kind: notice.Lost, Path: "/ä\xff\\\x7f", Reason: "its time"}, `lost path=/ä\377\134\177 reason=its\040time`},
		{notice.Notice{Kind: notice.Created, Path: "/\u2028\u00a0"}, `created path=/\342\200\250\302\240`},
		{notice.Notice{Kind: notice.HostLeft, By: notice.ProcessIdentity{Host: "a b"}}, `host-left by=a\040b`},
		{notice.Notice{Kind: 99}, "kind-99"},
	} {
		if got := test.n.String(); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}

func FuzzEscape(f *testing.F) {
	f.Add("plain")
	f.Add("a b\\\x00\xff\u2028=\n")
	f.Fuzz(func(t *testing.T, s string) {
		got := string(notice.AppendEscaped(nil, s))
		if strings.ContainsAny(got, " \n\t\x00") {
			t.Errorf("AppendEscaped(%q) = %q, which contains white space or NUL", s, got)
		}
		if back := unescape(got); back != s {
			t.Errorf("%q is escaped as %q, which decodes to %q", s, got, back)
		}
	})
}

// unescape reverses AppendEscaped, as a program that reads notices would.
func unescape(s string) string {
	var b []byte
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			b = append(b, (s[i+1]-'0')<<6|(s[i+2]-'0')<<3|(s[i+3]-'0'))
			i += 3
			continue
		}
		b = append(b, s[i])
	}
	return string(b)
}
