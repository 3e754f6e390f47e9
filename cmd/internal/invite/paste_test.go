package invite

import (
	"fmt"
	"io"
	"os"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"
)

func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	keyboard = open("/dev/ptmx")
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	return keyboard, open(fmt.Sprint("/dev/pts/", number))
}

func TestPastedInvitationLeavesNothingForTheShell(t *testing.T) {
	want := newInvitation()
	line := mustLine(t, want)
	inChecksum := len(line) - 3
	for name, pasted := range map[string]string{
		"whole":                 line + "\n",
		"wrapped":               line[:10] + "\n" + line[10:inChecksum] + "\n" + line[inChecksum:] + "\n",
		"with CRLF":             line[:72] + "\r\n" + line[72:] + "\r\n",
		"after an empty line":   "\n" + line + "\n",
		"at the second attempt": line[:72] + "\n" + line + "\n",
		"within a mail":         "Here it is:\n\n" + line + "\n\nRegards\n",
	} {
		keyboard, terminal := openTerminal(t)
		if _, err := keyboard.WriteString(pasted); err != nil {
			t.Fatal(err)
		}
		text, err := readPasted(terminal, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := parseInvitation(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: parseInvitation = %v, %v; want %v", name, got, err, want)
		}
		if left, err := unix.IoctlGetUint32(int(terminal.Fd()), unix.TIOCINQ); err != nil || left != 0 {
			t.Errorf("%s: %d bytes are left unread (%v)", name, left, err)
		}
	}
}
