package invite

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"regexp"
	"time"

	"golang.org/x/sys/unix"
)

// pasteHintDelay is how long the input may pause before the user is told that more is expected.
const pasteHintDelay = time.Second

// invitationEnd matches text that reaches an invitation's checksum, even if the rest is damaged.
var invitationEnd = regexp.MustCompile(invitationPrefix + `[0-9]+:.*:[0-9a-f]{8}`)

// readPasted prompts for an invitation on a terminal, and reads up to its end. A mail client may have
// wrapped it, and the shell would run any line that is left unread, and keep it in its history.
func readPasted(terminal *os.File, prompts io.Writer) (text []byte, err error) {
	fmt.Fprint(prompts, "Paste the invitation from lockfs invite: ")
	lines := bufio.NewReader(io.LimitReader(terminal, maxInput))
	text, err = lines.ReadBytes('\n')
	for err == nil && !invitationEnd.MatchString(removeSpaces(text)) {
		hint := time.AfterFunc(pasteHintDelay, func() {
			fmt.Fprintln(prompts, "\nThe invitation is not complete yet. Paste any missing part and press Enter, or press Ctrl-C.")
		})
		var line []byte
		line, err = lines.ReadBytes('\n')
		hint.Stop()
		if invitationStart.Match(line) { // the user has started over
			text = nil
		}
		text = append(text, line...)
	}

	// Discard whatever was pasted after the invitation. A failure leaves no secret behind.
	_ = unix.IoctlSetInt(int(terminal.Fd()), unix.TCFLSH, unix.TCIFLUSH)
	return text, err
}
