package controldir

import (
	"bytes"
	"context"
	"sync"
	"syscall"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// Limits of .lockfs/control.
const (
	maxCommandLine        = 4096 // bytes of a command, including the newline
	maxCommands           = 8    // concurrent commands per mount
	maxHistoryQueries     = 8    // concurrent history queries per mount; root may exceed this
	maxUserHistoryQueries = 4
	commandTimeout        = time.Minute // per command
)

// commandFile is .lockfs/control, through which programs send commands to the daemon.
type commandFile struct{}

func (commandFile) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode, a.Uid = syscall.S_IFREG|0o600, DaemonUID
	return true
}

func (commandFile) checkOpen(c *lockd.Call, _ uint32) syscall.Errno { return checkDaemonUser(c) }

func (commandFile) open(f *FS, _ *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return &CommandStream{fs: f, isBlocking: flags&syscall.O_NONBLOCK == 0, run: f.options.Control}, 0
}

// CommandStream is an open descriptor of .lockfs/control or .lockfs/history. A program writes a
// one-line command and reads the response from the same descriptor. The command may be split over
// several writes, and the response over several reads. File offsets are ignored:
//
//	exec 9<>/locks/.lockfs/control; echo "remove host2" >&9; cat <&9
//
// The response starts with `ok`, or with `error` and the reason. More lines may follow.
//
// A command starts when its newline is written, and neither a signal nor a close stops it. A read
// blocks until the response is ready. With O_NONBLOCK it fails with EAGAIN instead, and poll(2)
// reports when the response is ready. Writing while a command is running fails with EBUSY. The next
// command discards the previous response.
//
// A write also fails with EINVAL if it is not a single line of printable text, with E2BIG if the
// line is too long, and with EAGAIN if too many commands are running.
type CommandStream struct {
	fs         *FS
	isBlocking bool // opened without O_NONBLOCK
	run        func(ctx context.Context, line string) (answer string, err error)
	reader     *permission.User // who opened .lockfs/history; nil for .lockfs/control
	waiters    conn.PollWaiters

	mu       sync.Mutex
	line     []byte          // the incomplete command written so far
	command  *runningCommand // the most recent command, or nil
	charge   memory.Charge   // memory charged for the last response
	isClosed bool
}

// runningCommand tracks a command that has been started, and holds its response once it finishes.
type runningCommand struct {
	done     chan struct{} // closed when the response is ready
	response []byte        // the unread remainder; guarded by CommandStream.mu
}

var _ virtualfile.WritableFile = (*CommandStream)(nil)

// Write appends data to the current command line, and starts the command once the line is complete.
func (s *CommandStream) Write(data []byte) (int, syscall.Errno) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.command.isRunning() {
		return 0, syscall.EBUSY
	}
	if len(s.line)+len(data) > maxCommandLine {
		s.line = nil
		return 0, syscall.E2BIG
	}

	line := append(s.line, data...)
	end := bytes.IndexByte(line, '\n')
	if end < 0 {
		s.line = line
		return len(data), 0
	}

	s.line = nil
	if end == 0 || end != len(line)-1 || !isPrintable(line[:end]) {
		return 0, syscall.EINVAL
	}
	return len(data), s.start(string(line[:end]))
}

// isPrintable reports whether a line is valid UTF-8 with printable characters only.
func isPrintable(line []byte) bool {
	return utf8.Valid(line) && bytes.IndexFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) < 0
}

// commandCounts limits the number of concurrent commands. History queries have a separate limit,
// and each user may use only part of that limit.
type commandCounts struct {
	mu             sync.Mutex
	control        int
	historyQueries quota.Counter
}

// add counts one more running command, or returns false if too many are running already. The reader
// parameter is nil for a command written to .lockfs/control. For a query written to
// .lockfs/history, reader is the querying user, because queries also have a per-user limit.
func (c *commandCounts) add(reader *permission.User) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case reader == nil && c.control < maxCommands:
		c.control++
	case reader != nil && c.hasRoomForQuery(reader.UID):
		c.historyQueries.Add(reader.UID, 1)
	default:
		return false
	}
	return true
}

// hasRoomForQuery reports whether a user may start another history query. The caller holds mu.
func (c *commandCounts) hasRoomForQuery(uid uint32) bool {
	if c.historyQueries.ByUser()[uid] >= maxUserHistoryQueries {
		return false
	}
	return uid == quota.Root || c.historyQueries.Total() < maxHistoryQueries
}

func (c *commandCounts) remove(reader *permission.User) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if reader == nil {
		c.control--
	} else {
		c.historyQueries.Add(reader.UID, -1)
	}
}

// start runs a command in a goroutine. The caller holds mu.
func (s *CommandStream) start(line string) syscall.Errno {
	f := s.fs
	if !f.commandCounts.add(s.reader) {
		return syscall.EAGAIN
	}

	end := f.commands.Start(0)
	command := &runningCommand{done: make(chan struct{})}
	s.command = command
	f.options.Background.Go(func() {
		defer end()
		ctx, cancel := context.WithTimeout(f.options.Context, commandTimeout)
		defer cancel()
		answer, err := s.run(ctx, line)
		text := append([]byte("ok\n"), answer...)
		if err != nil {
			text = []byte("error " + err.Error())
		}
		if text[len(text)-1] != '\n' {
			text = append(text, '\n')
		}

		f.commandCounts.remove(s.reader)
		s.mu.Lock()
		command.response = s.chargeResponse(text)
		close(command.done)
		s.mu.Unlock()
		s.Wake()
	})
	return 0
}

// chargeResponse charges a response's memory to the user who will read it, and returns the
// response. If that would exceed the user's memory limit, it returns an error response instead. The
// caller holds mu.
func (s *CommandStream) chargeResponse(text []byte) []byte {
	if s.isClosed {
		return nil
	}
	if s.reader != nil {
		s.charge.UID = s.reader.UID
	}
	if err := s.fs.host.Memory().TrySet(&s.charge, cap(text)); err != nil {
		return []byte("error " + err.Error() + "\n")
	}
	return text
}

// isRunning reports whether the command is still running. It returns false for a nil receiver.
func (r *runningCommand) isRunning() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

func (s *CommandStream) Read(c *lockd.Call, _ uint64, buf []byte) (int, syscall.Errno) {
	s.mu.Lock()
	command := s.command
	s.mu.Unlock()
	switch {
	case command == nil:
		return 0, 0
	case !command.isRunning():
	case !s.isBlocking:
		return 0, syscall.EAGAIN
	case !await.Done(c, command.done):
		return 0, syscall.EINTR
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	n := copy(buf, command.response)
	command.response = command.response[n:]
	return n, 0
}

func (s *CommandStream) Poll(kh uint64, flags uint32) uint32 {
	s.waiters.NotePoll(kh, flags)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.command.isRunning() {
		return 0
	}
	return conn.PollReadable | conn.PollWritable
}

// Wake makes programs that are polling the stream check it again.
func (s *CommandStream) Wake() { s.fs.options.Kernel.Wake(&s.waiters) }

func (s *CommandStream) FixedBytes() int { return maxCommandLine }

func (s *CommandStream) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isClosed = true
	s.fs.host.Memory().Set(&s.charge, 0)
}
