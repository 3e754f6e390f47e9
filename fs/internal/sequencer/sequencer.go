// Package sequencer writes and parses the text of a sequencer.
package sequencer

import (
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

const version = "lockfs1"

// Sequencer names a lock, for a third party to check (Chubby, section 2.4). Its text is one word
// with version, mode, token and path. The path is escaped as in notices:
//
//	lockfs1:EX:123456:/db/orders
type Sequencer struct {
	Mode  queue.Mode
	Token uint64 // the fencing token of the lock
	Path  string
}

func (s Sequencer) String() string {
	b := []byte(version + ":" + s.Mode.String() + ":" + strconv.FormatUint(s.Token, 10) + ":")
	return string(notice.AppendEscaped(b, s.Path))
}

// Parse parses what String returns. Blanks and line ends may be around it: those of the path are
// escaped.
func Parse(text string) (s Sequencer, ok bool) {
	fields := strings.SplitN(strings.Trim(text, " \t\r\n"), ":", 4)
	if len(fields) != 4 || fields[0] != version {
		return s, false
	}
	s.Mode, ok = queue.ParseMode(fields[1])
	if !ok {
		return s, false
	}
	var err error
	s.Token, err = strconv.ParseUint(fields[2], 10, 64)
	if err != nil {
		return s, false
	}
	s.Path, ok = mountinfo.UnescapeStrictly(fields[3])
	return s, ok && strings.HasPrefix(s.Path, "/")
}
