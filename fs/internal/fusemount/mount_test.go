package fusemount

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNewRefusesInvalidOptions(t *testing.T) {
	for _, o := range []Options{
		{},
		{MountPoint: "/nonexistent/x"},
		{MountPoint: "/etc/passwd"},
		{MountPoint: "/tmp\x00"},
		{MountPoint: "/tmp", Subtype: "a,b"},
		{MountPoint: "/tmp", Subtype: "a/b"},
		{MountPoint: "/tmp", MaxWrite: 5000},
		{MountPoint: "/tmp", MaxWrite: 2 << 20},
	} {
		if m, err := New(o); err == nil {
			_ = m.Unmount()
			t.Errorf("%+v was mounted", o)
		} else {
			t.Log(err)
		}
	}
}

func TestHelperOptionsEscapeTheSourceName(t *testing.T) {
	const name = `a,suid,allow_other,fsname=b\,user_id=7 c`
	m := &Mount{options: Options{FSName: name, Subtype: "lockfs", MaxWrite: 4096}}
	want := `nosuid,nodev,default_permissions,max_read=4096,subtype=lockfs,fsname=a\,suid\,allow_other\,fsname=b\\\,user_id=7 c`
	if got := m.helperOptions(false); got != want {
		t.Errorf("helperOptions = %s\nwant %s", got, want)
	}
}

func TestPermitsAllowOther(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fuse.conf")
	for conf, want := range map[string]bool{
		"": false, "#user_allow_other\n": false, "user_allow_other": true, " user_allow_other \nmount_max = 7\n": true,
		"user_allow_others\n": false,
	} {
		if err := os.WriteFile(path, []byte(conf), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := permitsAllowOther(path); got != want {
			t.Errorf("permitsAllowOther with contents %q = %v, want %v", conf, got, want)
		}
	}
}
