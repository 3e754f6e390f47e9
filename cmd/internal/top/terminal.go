package top

import (
	"bytes"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// A terminal is the user's terminal, which is in raw mode between calls to start and restore.
type terminal struct {
	in, out *os.File
	before  *term.State
}

// Escape sequences that the VT100, xterm and later terminals have in common.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // alternate screen, no cursor, no line wrap
	leaveScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	home        = "\x1b[H"
	clearLine   = "\x1b[2K"
	inverse     = "\x1b[7m"
	plain       = "\x1b[0m"
)

// isTerminal reports whether input and output are both terminals, and returns them.
func isTerminal(in io.Reader, out io.Writer) (i, o *os.File, ok bool) {
	i, inFile := in.(*os.File)
	o, outFile := out.(*os.File)
	if !inFile || !outFile {
		return i, o, false
	}
	return i, o, term.IsTerminal(int(i.Fd())) && term.IsTerminal(int(o.Fd()))
}

// start switches the terminal to raw mode and the alternate screen.
func (t *terminal) start() error {
	var err error
	t.before, err = term.MakeRaw(int(t.in.Fd()))
	if err != nil {
		return err
	}
	_, err = t.out.WriteString(enterScreen)
	return err
}

// restore leaves the alternate screen and raw mode.
func (t *terminal) restore() {
	_, _ = t.out.WriteString(leaveScreen)
	_ = term.Restore(int(t.in.Fd()), t.before) // an error means that the terminal is gone
}

// size returns the number of columns and lines.
func (t *terminal) size() (width, height int) {
	width, height, err := term.GetSize(int(t.out.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		return 80, 24
	}
	return width, height
}

// draw repaints the screen with the given lines, and highlights the second line, which has the
// column headings. It uses a single write to avoid flicker.
func (t *terminal) draw(lines []string) error {
	var b strings.Builder
	b.WriteString(home)
	for i, line := range lines {
		if i > 0 {
			b.WriteString("\r\n")
		}
		if i == 1 && i < len(lines)-1 {
			line = inverse + line + plain
		}
		b.WriteString(clearLine + line)
	}
	_, err := t.out.WriteString(b.String())
	return err
}

// sequences maps escape sequences to special keys.
var sequences = []struct {
	bytes string
	key
}{
	{"\x1b[A", keyUp}, {"\x1bOA", keyUp}, {"\x1b[B", keyDown}, {"\x1bOB", keyDown}, {"\x1b[5~", keyPageUp}, {"\x1b[6~", keyPageDown},
	{"\x1b[H", keyHome}, {"\x1bOH", keyHome}, {"\x1b[1~", keyHome}, {"\x1b[F", keyEnd}, {"\x1bOF", keyEnd}, {"\x1b[4~", keyEnd},
}

// readKeys sends key presses to the channel, and closes it when the input ends. It normally runs
// until the process exits, because a blocked terminal read cannot be canceled.
func (t *terminal) readKeys(to chan<- key) {
	defer close(to)
	buffer := make([]byte, 256)
	for {
		n, err := t.in.Read(buffer)
		for rest := buffer[:n]; len(rest) > 0; {
			k, size := parseKey(rest)
			rest = rest[size:]
			if k != 0 {
				to <- k
			}
		}
		if err != nil {
			return
		}
	}
}

// parseKey returns the first key in b and its length in bytes. The key is 0 if it is not
// recognized.
func parseKey(b []byte) (key, int) {
	for _, s := range sequences {
		if bytes.HasPrefix(b, []byte(s.bytes)) {
			return s.key, len(s.bytes)
		}
	}
	if b[0] != 0x1b {
		r, size := utf8.DecodeRune(b)
		return key(r), size
	}
	if len(b) == 1 {
		return keyEscape, 1
	}
	return 0, len(b) // unknown key: skip its whole sequence
}
