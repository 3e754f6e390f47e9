package cli

import (
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// resize sets the size of the terminal, which also signals the program in it.
func (w *terminal) resize(columns, lines uint16) {
	w.t.Helper()
	if err := unix.IoctlSetWinsize(int(w.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: lines}); err != nil {
		w.t.Fatal(err)
	}
}

// termios returns the terminal's current settings.
func (w *terminal) termios() unix.Termios {
	w.t.Helper()
	modes, err := unix.IoctlGetTermios(int(w.master.Fd()), unix.TCGETS)
	if err != nil {
		w.t.Fatal(err)
	}
	return *modes
}

// TestTop checks the display and key bindings of `lockfs top`, and that it restores the terminal no
// matter how it exits.
func TestTop(t *testing.T) {
	d, _ := startHTTP(t)
	d.shell(t, `touch $M/orders $M/"$(printf 'evil\033[2J')"`)
	release := d.runHolder(t, `exec 9<>$M/orders 8<$M/"$(printf 'evil\033[2J')"@pr`)
	w := inTerminal(t, append(os.Environ(), "PATH="+d.path, "PS1=prompt> ", "TERM=xterm", "M="+d.point("lock")), "bash", "--norc", "--noprofile", "-i")
	w.resize(120, 12)
	w.awaitText("prompt> ")
	before := w.termios()

	w.typeText("lockfs top $M\r")
	w.awaitText("\x1b[?1049h")
	w.awaitText("2 held, 0 waiting")
	w.awaitText("/orders")
	w.awaitText(`/evil\x1b[2J`)
	w.awaitText("sort: [A]GE")
	w.typeText("p")
	w.awaitText("sort: [a]ge [w]aiters [P]ATH")
	w.typeText("/nosuch")
	w.awaitText("filter: nosuch")
	w.typeText("\r")
	w.awaitText(`[/]filter "nosuch"  [q]uit  0`)
	w.typeText("/\x7f\x7f\x7f\x7f\x7f\x7forders ex\r") // "orders" alone also matches the holder's command
	w.awaitText(`"orders ex"  [q]uit  1/1`)
	w.resize(120, 2)
	w.awaitText("[q]uit")
	w.resize(100, 9)
	w.awaitText("RESOURCE")
	release()
	w.awaitText("0 held, 0 waiting") // refreshed automatically after a second
	w.typeText("q")
	w.awaitText("\x1b[?1049l")
	w.awaitText("prompt> ")
	if w.termios() != before {
		t.Error("after q the terminal is not as it was")
	}

	w.typeText("lockfs top $M\r")
	w.awaitText("[q]uit")
	w.typeText("\x03")
	w.awaitText("\x1b[?1049l")
	w.awaitText("prompt> ")
	w.typeText("lockfs top $M\r")
	w.awaitText("[q]uit")
	w.typeText("\x1a") // Ctrl-Z
	w.awaitText("Stopped")
	w.awaitText("prompt> ")
	w.typeText("fg\r")
	w.awaitText("\x1b[?1049h")
	w.awaitText("[q]uit")
	if err := d.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	w.awaitText("\x1b[?1049l")
	w.awaitText("lockfs: top ")
	w.awaitText("prompt> ")
	if w.termios() != before {
		t.Error("after the mount was gone the terminal is not as it was")
	}
	w.typeText("exit\r")
	_ = w.cmd.Wait()
}
