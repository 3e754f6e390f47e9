package fs

import (
	"strconv"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

const sequencerVersion = "lockfs1"

// sequencer names a lock, for a third party to check (Chubby, section 2.4). Its text is one word with version, mode, token and path. The
// path is escaped as in notices:
//
//	lockfs1:EX:123456:/db/orders
type sequencer struct {
	mode  queue.Mode
	token uint64 // see package table
	path  string
}

func (s sequencer) String() string {
	b := []byte(sequencerVersion + ":" + s.mode.String() + ":" + strconv.FormatUint(s.token, 10) + ":")
	return string(lockd.AppendEscaped(b, s.path))
}

// parseSequencer parses what String returns. Blanks and line ends may be around it: those of the path are escaped.
func parseSequencer(text string) (s sequencer, ok bool) {
	fields := strings.SplitN(strings.Trim(text, " \t\r\n"), ":", 4)
	if len(fields) != 4 || fields[0] != sequencerVersion {
		return s, false
	}
	if s.mode, ok = queue.ParseMode(fields[1]); !ok {
		return s, false
	}
	var err error
	if s.token, err = strconv.ParseUint(fields[2], 10, 64); err != nil {
		return s, false
	}
	s.path, ok = unescape(fields[3])
	return s, ok && strings.HasPrefix(s.path, "/")
}

// unescape reverses lockd.AppendEscaped.
func unescape(text string) (string, bool) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' {
			b.WriteByte(text[i])
			continue
		}
		if i+4 > len(text) {
			return "", false
		}
		c, err := strconv.ParseUint(text[i+1:i+4], 8, 8)
		if err != nil {
			return "", false
		}
		b.WriteByte(byte(c))
		i += 3
	}
	return b.String(), true
}

// sequencer returns the sequencer of the handle's lock.
func (h *handle) sequencer() (sequencer, syscall.Errno) {
	switch mode := h.lock.Mode(); {
	case h.fs.host.CheckLock(&h.lock) != nil:
		return sequencer{}, syscall.EIO
	case mode == queue.None:
		return sequencer{}, syscall.EINVAL
	default:
		return sequencer{mode, h.lock.Token(), h.fs.host.View().Path(h.ino)}, 0
	}
}

// checkSequencer reports whether the lock that a sequencer names is still held with that token. newest is the highest token of the
// resource that this host knows. The error is EACCES if the caller could not stat(2) the path.
func (f *FS) checkSequencer(c *lockd.Call, s sequencer) (held bool, newest uint64, err error) {
	if _, err := f.host.Barrier(c); err != nil {
		return false, 0, err
	}
	n, isHidden := f.visibilityOf(c).resolve(s.path)
	switch {
	case isHidden:
		return false, 0, syscall.EACCES
	case n == nil:
		return false, 0, nil
	}
	held, err = f.host.ConfirmLock(c, lockd.HeldLock{Ino: n.Ino, Mode: s.mode, Token: s.token})
	return held, f.newestToken(n.Ino), err
}
