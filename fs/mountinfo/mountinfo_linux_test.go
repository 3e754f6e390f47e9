package mountinfo

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestParse(t *testing.T) {
	const text = `23 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
81 23 0:51 / /mnt/with\040space rw - fuse.lockfs lockfs rw
82 23 0:52 / /mnt/with` + "\u3000" + `another rw,nosuid shared:7 master:1 - fuse.sshfs host: rw
83 23 0:51 /db /srv/` + "\xff" + ` rw - fuse.lockfs lockfs rw
short line
`
	want := []Mount{
		{23, unix.Mkdev(8, 1), "/", "/", "ext4"},
		{81, unix.Mkdev(0, 51), "/", "/mnt/with space", "fuse.lockfs"},
		{82, unix.Mkdev(0, 52), "/", "/mnt/with\u3000another", "fuse.sshfs"},
		{83, unix.Mkdev(0, 51), "/db", "/srv/\xff", "fuse.lockfs"},
	}
	if got := Parse(text); !slices.Equal(got, want) {
		t.Errorf("Parse = %+v, want %+v", got, want)
	}
}

func TestUnescape(t *testing.T) {
	for in, want := range map[string]string{
		`/a`: "/a", `/a\040b`: "/a b", `/a\134040`: `/a\040`, `/\`: `/\`, `/\08`: `/\08`, `/\012\011`: "/\n\t", `\04`: `\04`,
	} {
		if got := Unescape(in); got != want {
			t.Errorf("Unescape(%q) = %q, want %q", in, got, want)
		}
	}
}
