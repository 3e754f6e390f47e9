package process

import "testing"

func TestParseWaitChannel(t *testing.T) {
	for function, want := range map[string]waitKind{
		"do_wait": waitChild, "sigsuspend.isra.0": waitSignal, "anon_pipe_read": waitPipe, "0": 0, "do_sys_poll": 0,
		"__x64_sys_pause": waitSignal, "__ia32_sys_pause": waitSignal, "__do_sys_pause": waitSignal, "sys_pause": waitSignal,
	} {
		if got := parseWaitChannel(function); got != want {
			t.Errorf("parseWaitChannel(%q) = %d, want %d", function, got, want)
		}
	}
}

func TestPauseIsAWaitForASignal(t *testing.T) {
	c := start(t, "python3", "import signal; signal.pause()")
	waitUntil(t, "the child waits for a signal", func() bool { return readWaitKind(c.pid()) == waitSignal })
}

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
		{"amd64", "34" + args, waitSignal},                                     // pause
		{"arm64", "73 0x0 0x0 0x0 0x0 0x0 0x0 0x7ffc1a8 0x7f12\n", waitSignal}, // ppoll as pause
		{"arm64", "73 0x0 0x0 0x7ffc1c0 0x0 0x0 0x0 0x7ffc1a8 0x7f12\n", 0},    // with a timeout
		{"arm64", "73 0x7ffc1c0 0x1 0x0 0x0 0x0 0x0 0x7ffc1a8 0x7f12\n", 0},    // with a descriptor
		{"amd64", "0" + args, waitPipe}, {"arm64", "61" + args, 0}, {"arm64", "63" + args, waitPipe},
		{"amd64", "-1 0x7ffc1a8 0x7f12\n", 0}, {"amd64", "running\n", 0}, {"amd64", "", 0}, {"riscv64", "260" + args, 0},
	} {
		if got := parseWaitKind(test.arch, []byte(test.call)); got != test.want {
			t.Errorf("parseWaitKind(%s, %q) = %d, want %d", test.arch, test.call, got, test.want)
		}
	}
}
