package process

import "testing"

func TestParseWaitKind(t *testing.T) {
	const args = " 0xffffffff 0x7ffc1c0 0x0 0x0 0x0 0x0 0x7ffc1a8 0x7f12\n"
	for _, test := range []struct {
		arch, call string
		want       waitKind
	}{
		{"amd64", "61" + args, waitChild}, {"arm64", "260" + args, waitChild}, // wait4
		{"amd64", "247" + args, waitChild}, {"arm64", "95" + args, waitChild}, // waitid
		{"amd64", "58" + args, waitVfork},
		{"amd64", "56" + args, waitVfork}, {"arm64", "220" + args, waitVfork}, // clone
		{"amd64", "435" + args, waitVfork}, {"arm64", "435" + args, waitVfork}, // clone3
		{"amd64", "130" + args, waitSignal}, {"arm64", "133" + args, waitSignal}, // rt_sigsuspend
		{"amd64", "34" + args, waitSignal}, // pause
		{"amd64", "0" + args, waitPipe}, {"arm64", "61" + args, 0}, {"arm64", "63" + args, waitPipe},
		{"amd64", "-1 0x7ffc1a8 0x7f12\n", 0}, {"amd64", "running\n", 0}, {"amd64", "", 0}, {"riscv64", "260" + args, 0},
	} {
		if got := parseWaitKind(test.arch, []byte(test.call)); got != test.want {
			t.Errorf("parseWaitKind(%s, %q) = %d, want %d", test.arch, test.call, got, test.want)
		}
	}
}
