// Package sequencer formats and parses sequencers.
package sequencer

import (
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

const version = "lockfs1"

// Sequencer identifies a lock so that a third party can check it (see section 2.4 of the Chubby
// paper). Its text form is a single word containing a version, the mode, the fencing token and the
// path, which is escaped as in notices:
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

// Parse parses the output of String. It ignores surrounding whitespace, which is unambiguous
// because whitespace in the path is escaped.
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
