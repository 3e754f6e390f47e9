package fs

import (
	"strings"
	"syscall"
	"testing"
)

func TestParseMountView(t *testing.T) {
	for _, v := range []MountView{ViewLock, ViewPosix, ViewDlmfs} {
		if got, ok := ParseMountView(v.String()); !ok || got != v {
			t.Errorf("ParseMountView(%q) = %v, %v; want the same view", v, got, ok)
		}
	}
	if _, ok := ParseMountView("nfs"); ok {
		t.Error("ParseMountView accepted the unknown view nfs")
	}
}

func TestCheckNewName(t *testing.T) {
	long := strings.Repeat("x", 100)
	for _, test := range []struct {
		view   MountView
		name   string
		dir    bool
		inRoot bool
		want   syscall.Errno
	}{
		{ViewLock, long, true, false, 0},
		{ViewPosix, "$a", false, true, 0},
		{ViewDlmfs, "domain", true, true, 0},
		{ViewDlmfs, "domain", true, false, syscall.EPERM},
		{ViewDlmfs, "lock", false, true, syscall.EACCES},
		{ViewDlmfs, "lock", false, false, 0},
		{ViewDlmfs, "$lock", false, false, syscall.EINVAL},
		{ViewDlmfs, strings.Repeat("x", 31), false, false, 0},
		{ViewDlmfs, strings.Repeat("x", 32), false, false, syscall.EINVAL},
		{ViewDlmfs, strings.Repeat("x", 63), true, true, 0},
		{ViewDlmfs, strings.Repeat("x", 64), true, true, syscall.EINVAL},
	} {
		if got := rulesByMountView[test.view].checkNewName(test.name, test.dir, test.inRoot); got != test.want {
			t.Errorf("%v: make %q (directory %v, in root %v): %v, want %v", test.view, test.name, test.dir, test.inRoot, got, test.want)
		}
	}
}

func TestShownValue(t *testing.T) {
	p := &rulesByMountView[ViewDlmfs]
	if got := p.shownValue([]byte("ab"), false); string(got) != "ab"+strings.Repeat("\x00", 62) {
		t.Errorf("short value shows as %q, want it padded to 64 bytes", got)
	}
	if got := p.shownValue(make([]byte, 100), false); len(got) != 64 {
		t.Errorf("long value shows as %d bytes, want 64", len(got))
	}
	if got := p.shownValue([]byte("ab"), true); len(got) != 0 {
		t.Errorf("invalid value shows as %q, want it empty", got)
	}
	if got := rulesByMountView[ViewLock].shownValue([]byte("ab"), true); string(got) != "ab" {
		t.Errorf("in the lock view, an invalid value shows as %q, want it unchanged", got)
	}
}
