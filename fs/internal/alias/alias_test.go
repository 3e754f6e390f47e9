package alias

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func TestParseAlias(t *testing.T) {
	for _, test := range []struct {
		name  string
		base  string
		want  Alias
		errno syscall.Errno
	}{
		{"orders", "orders", Alias{}, 0},
		{"orders@ex", "orders", Alias{Kind: Lock, Mode: queue.EX}, 0},
		{"a@pr@nl", "a@pr", Alias{Kind: Lock, Mode: queue.NL}, 0},
		{"a@b", "a@b", Alias{}, 0},
		{"a@EX", "a@EX", Alias{}, 0},
		{"a@exx", "a@exx", Alias{}, 0},
		{"a@ex@", "a@ex@", Alias{}, 0},
		{"a@", "a@", Alias{}, 0},
		{"a@,", "a@,", Alias{}, 0},
		{"a@zz,wait=soon", "a@zz,wait=soon", Alias{}, 0},
		{"user@host", "user@host", Alias{}, 0},
		{".lock@cw", ".lock", Alias{Kind: Lock, Mode: queue.CW}, 0},
		{"a@ex,wait=5s", "a", Alias{Kind: Lock, Mode: queue.EX, Wait: 5 * time.Second}, 0},
		{"a@ex,async", "a", Alias{Kind: Lock, Mode: queue.EX, Flags: ioc.Async}, 0},
		{"a@pr,persistent,adopt", "a", Alias{Kind: Lock, Mode: queue.PR, Flags: ioc.Persistent | ioc.Adopt}, 0},
		{"a@pw,async,wait=1m30s", "a", Alias{Kind: Lock, Mode: queue.PW, Flags: ioc.Async, Wait: 90 * time.Second}, 0},
		{"a@pw,wait=0s", "a", Alias{Kind: Lock, Mode: queue.PW, Wait: -1}, 0},
		{"a@ex,create,ttl=30.000000,nodlckwt", "a", Alias{Kind: Lock, Mode: queue.EX, Create: true, TTL: 30 * time.Second, Flags: ioc.NoDlckWt}, 0},
		{"a@ex,persistent,create", "a", Alias{Kind: Lock, Mode: queue.EX, Create: true, Flags: ioc.Persistent}, 0},
		{".lock@nl,ephemeral=1", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,ephemeral=keys", ".lock", Alias{Kind: Lock, Mode: queue.NL, IsForKeys: true}, 0},
		{".lock@nl,level=6", ".lock", Alias{Kind: Lock, Mode: queue.NL, Level: 6}, 0},
		{"a@ex,create,key", "a", Alias{Kind: Lock, Mode: queue.EX, Create: true, Key: Key}, 0},
		{"a@ex,create,keep", "a", Alias{Kind: Lock, Mode: queue.EX, Create: true, Key: KeptKey}, 0},
		{"a@ex,term,create", "a", Alias{Kind: Lock, Mode: queue.EX, Create: true, Key: TermKey}, 0},
		{"a@ex,key", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,key,term", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,term,persistent", "a", Alias{}, syscall.EINVAL},
		{"a@nl,ephemeral", "a", Alias{}, syscall.EINVAL},
		{"a@nl,ephemeral=keys,ephemeral=keys", "a", Alias{}, syscall.EINVAL},
		{"a@nl,ephemeral=keys,create", "a", Alias{}, syscall.EINVAL},
		{"a@pw,held", "a", Alias{Kind: Lock, Mode: queue.PW, Held: true}, 0},
		{"a@ex,held", "a", Alias{}, syscall.EINVAL},
		{"a@pw,held,wait=1", "a", Alias{}, syscall.EINVAL},
		{"a@pw,create,held", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,create", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create=1", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,adopt", "a", Alias{}, syscall.EINVAL},
		{"a@ex,ttl=0", "a", Alias{}, syscall.EINVAL},
		{"a@ex,ttl", "a", Alias{}, syscall.EINVAL},
		{"a@ex,ttl=1,ttl=1", "a", Alias{}, syscall.EINVAL},
		{"a@ex,ttl=1,persistent", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=0,wait=0", "a", Alias{}, syscall.EINVAL},
		{"a@token,create", "a", Alias{}, syscall.EINVAL},
		{"a@events", "a", Alias{Kind: Events}, 0},
		{"a@token", "a", Alias{Kind: Token}, 0},
		{"a@sequencer", "a", Alias{Kind: Sequencer}, 0},
		{"a@ex,wait=soon", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=5", "a", Alias{Kind: Lock, Mode: queue.EX, Wait: 5 * time.Second}, 0},
		{"a@ex,wait= -5", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=-5s", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=+5s", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=1s,wait=2s", "a", Alias{}, syscall.EINVAL},
		{"a@ex,wait=999999h", "a", Alias{}, syscall.EINVAL},
		{"a@ex,", "a", Alias{}, syscall.EINVAL},
		{"a@ex,,async", "a", Alias{}, syscall.EINVAL},
		{"a@ex,async,async", "a", Alias{}, syscall.EINVAL},
		{"a@ex,headque", "a", Alias{}, syscall.EINVAL},
		{"a@events,feed=7", "a", Alias{Kind: Events, FeedID: 7}, 0},
		{"a@ex,async,feed=7,tag=8", "a", Alias{Kind: Lock, Mode: queue.EX, Flags: ioc.Async, FeedID: 7, Tag: 8}, 0},
		{"a@ex,grace=2", "a", Alias{Kind: Lock, Mode: queue.EX, Grace: 2 * time.Second}, 0},
		{"a@ex,grace=0", "a", Alias{}, syscall.EINVAL},
		{"a@ex,task=4294967295", "a", Alias{Kind: Lock, Mode: queue.EX, Task: 1<<32 - 1}, 0},
		{"a@ex,task=4294967296", "a", Alias{}, syscall.EINVAL},
		{"a@ex,task=0", "a", Alias{}, syscall.EINVAL},
		{"a@ex,task=1,task=2", "a", Alias{}, syscall.EINVAL},
		{"a@ex,feed=7,tag=8", "a", Alias{}, syscall.EINVAL},
		{"a@ex,async,feed=7", "a", Alias{}, syscall.EINVAL},
		{"a@ex,async,tag=8", "a", Alias{}, syscall.EINVAL},
		{"a@ex,async,adopt,feed=7,tag=8", "a", Alias{}, syscall.EINVAL},
		{"a@events,feed=0", "a", Alias{}, syscall.EINVAL},
		{"a@events,feed=18446744073709551616", "a", Alias{}, syscall.EINVAL},
		{"a@events,feed=7,tag=8", "a", Alias{Kind: Events, FeedID: 7, Tag: 8}, 0},
		{"a@events,tag=8", "a", Alias{}, syscall.EINVAL},
		{"a@events,feed=7,wait=1", "a", Alias{}, syscall.EINVAL},
		{"a@ex,notice", "a", Alias{Kind: Lock, Mode: queue.EX, Grace: ioc.NoticeGrace}, 0},
		{"a@ex,leader", "a", Alias{Kind: Lock, Mode: queue.EX, Grace: ioc.LeaderGrace}, 0},
		{"a@ex,leader,notice", "a", Alias{}, syscall.EINVAL},
		{"a@ex,notice,grace=1", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,background", "a", Alias{}, syscall.EINVAL},
		{"a@ex,create,async,background,persistent", "a", Alias{}, syscall.EINVAL},
		{"a@ex,async,blocking", "a", Alias{}, syscall.EINVAL},
		{"a@ex,ttl=forever", "a", Alias{}, syscall.EINVAL},
		{"a@nl,slots=0", "a", Alias{}, syscall.EINVAL},
		{"a@nl,status", "a", Alias{Kind: Status}, 0},
		{".lock@nl,values", ".lock", Alias{Kind: Values}, 0},
		{".lock@pr,values", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,values,status", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,values,ephemeral=keys", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,create,values", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,member=7", ".lock", Alias{Kind: MemberDir, MemberID: 7}, 0},
		{".lock@nl,member=0", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,member=7,create", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,follow=members,resume,feed=1,tag=2", ".lock", Alias{Kind: Follow, Follow: Following{Subject: Members, IsResume: true}, FeedID: 1, Tag: 2}, 0},
		{".lock@nl,follow=leader,name=a", ".lock", Alias{Kind: Follow, Follow: Following{Subject: Leader, Name: "a"}}, 0},
		{".lock@nl,follow=leader", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,follow=values,feed=1", ".lock", Alias{}, syscall.EINVAL},
		{".lock@nl,follow=locks", ".lock", Alias{}, syscall.EINVAL},
		{".lock@ex,resume", ".lock", Alias{}, syscall.EINVAL},
		{"a@values", "a@values", Alias{}, 0},
		{"a@ex,status", "a", Alias{}, syscall.EINVAL},
		{"a@nl,status,create", "a", Alias{}, syscall.EINVAL},
		{"a@nl,cancel,feed=7,tag=8", "a", Alias{Kind: Cancel, FeedID: 7, Tag: 8}, 0},
		{"a@pr,convert=1,feed=7,tag=8,ttl=forever", "a", Alias{Kind: Convert, Mode: queue.PR, Conversion: 1, FeedID: 7, Tag: 8, TTL: ioc.Forever}, 0},
		{"a@pr,convert=1", "a", Alias{}, syscall.EINVAL},
		{"a@nl,convert=1,cancel,feed=7,tag=8", "a", Alias{}, syscall.EINVAL},
		{"a@token,feed=7", "a", Alias{}, syscall.EINVAL},
		{"a@events,async", "a", Alias{}, syscall.EINVAL},
		{"@ex", "", Alias{}, syscall.EINVAL},
	} {
		base, got, errno := Parse(test.name)
		if base != test.base || errno != test.errno || (errno == 0 && got != test.want) {
			t.Errorf("Parse(%q) = %q, %+v, %v, want %q, %+v, %v", test.name, base, got, errno, test.base, test.want, test.errno)
		}
	}
}

// FuzzAlias checks Parse against the documented grammar. A name is an alias if its last @ is
// followed by a known suffix, and then by a comma or the end of the name.
func FuzzAlias(f *testing.F) {
	for _, s := range []string{"a", "a@ex", "a@ex,wait=5s", "a@ex,async", "a@ex,create,ttl=1", "a@ex,wait=soon", "@", "@@", "a@events,", "a@zz,x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, name string) {
		base, a, errno := Parse(name)
		if a.Kind == 0 {
			if base != name || errno != 0 {
				t.Fatalf("%q is plain, but base %q errno %v", name, base, errno)
			}
			at := strings.LastIndexByte(name, '@')
			word, _, _ := strings.Cut(name[at+1:], ",")
			if _, known := suffixes[word]; at >= 0 && known {
				t.Fatalf("%q has a known suffix, but was parsed as a plain name", name)
			}
			return
		}
		if !strings.HasPrefix(name, base+"@") || strings.Contains(name[len(base)+1:], "@") {
			t.Fatalf("Parse(%q): base %q is not the part before the last @", name, base)
		}
		if errno != 0 {
			if errno != syscall.EINVAL {
				t.Fatalf("Parse(%q) failed with %v, want EINVAL", name, errno)
			}
			return
		}
		isRequest := a.Kind == Lock || a.Kind == Convert
		if base == "" || isRequest != a.Mode.Valid() || a.Wait > maxWait || a.Wait < -1 {
			t.Fatalf("Parse(%q) returned an invalid result: base %q, alias %+v", name, base, a)
		}
		if !isRequest && a != (Alias{Kind: a.Kind, FeedID: a.FeedID, Tag: a.Tag}) {
			t.Fatalf("Parse(%q) = %+v, but only requests may have options other than feed= and tag=", name, a)
		}
	})
}

func TestManualListsAllSuffixesAndOptions(t *testing.T) {
	var got []string
	for _, name := range []string{"reference.md", "protocol.md"} {
		page, err := os.ReadFile("../../../cmd/manual/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`"([a-z=]+)"`).FindAllStringSubmatch(string(page), -1) {
			got = append(got, m[1])
		}
	}
	want := slices.AppendSeq([]string{"wait=", "ttl=", "grace=", "feed=", "tag=", "task=", "create", "replace", "ephemeral=keys"}, maps.Keys(suffixes))
	want = append(want, "notice", "leader", "background", "checkclose", "blocking", "slots=", "convert=", "level=")
	want = slices.AppendSeq(want, maps.Keys(keyOptions))
	want = slices.AppendSeq(want, maps.Keys(kindOptions))
	want = slices.AppendSeq(want, maps.Keys(flagOptions))
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the grammar in the manual has the words %q, want %q", got, want)
	}
}
