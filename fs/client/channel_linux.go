package client

import (
	"container/list"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// A channel carries the requests of all [Locks] and [Slots] on one mount. cmd/manual/protocol.md
// describes its lines.
//
//	callers ──► output ──► writer ──► requests ──► daemon ──► feed ──► reader ──► callers
//
// Only the reader and the writer make system calls, so no caller blocks on a frozen daemon. They use
// raw descriptors, because such a daemon would also block the runtime's poller.
type channel struct {
	mount      mountID
	feedID     uint64
	isReadOnly bool          // it is on a read-only bind mount
	hasOutput  chan struct{} // wakes the writer

	// lostHolders counts the locks that were in use when the channel ended, until they are unlocked.
	lostHolders sync.WaitGroup

	mu         sync.Mutex              // also guards the channel's locks and attachments
	output     []byte                  // the lines that the writer has not taken yet
	locks      map[uint64]*channelLock // by tag, until the daemon has confirmed the release
	lastTag    uint64
	dirs       list.List // of *attachment, oldest first
	lastDir    uint32
	lease      channelLease
	heldBack   []string      // the lines about grants that wait for a valid lease
	lastUsedAt time.Duration // on the boottime clock
	hasEnded   bool
}

const (
	// maxIdleTime is how long an unused channel stays open, which keeps its mount busy. The reader
	// notices that up to 250 ms later.
	maxIdleTime = 750 * time.Millisecond
	// shortagePause is how long the reader and the writer wait if the daemon has no room for them.
	shortagePause = 2 * time.Millisecond
	// quickReadTime is the runtime's time slice.
	quickReadTime = 10 * time.Millisecond

	feedBufferSize = 32 << 10
	// A report of more than fullReportSize bytes may have left lines for the next read.
	fullReportSize = feedBufferSize - 256
	// maxSpareOutput is the size of the largest buffer that the writer keeps for later lines.
	maxSpareOutput = 256 << 10
)

// startLine starts a request in c.output, such as "release tag=7". The caller must hold mu until it
// has called endLine.
func (c *channel) startLine(prefix string, number uint64) {
	if len(c.output) == 0 {
		signal(c.hasOutput)
	}
	c.addNumber(prefix, number)
}

func (c *channel) addText(text string) { c.output = append(c.output, text...) }

func (c *channel) addNumber(prefix string, number uint64) {
	c.output = strconv.AppendUint(append(c.output, prefix...), number, 10)
}

func (c *channel) addDuration(prefix string, d time.Duration) {
	c.addNumber(prefix, uint64(d))
	c.addText("ns")
}

func (c *channel) addEscaped(data []byte) {
	for _, b := range data {
		if b == ' ' || b == '\n' || b == '\\' {
			c.output = append(c.output, '\\', '0'+b>>6, '0'+b>>3&7, '0'+b&7)
		} else {
			c.output = append(c.output, b)
		}
	}
}

func (c *channel) endLine() { c.output = append(c.output, '\n') }

// writeRequests sends whatever has queued up, until the channel ends. It then closes the files.
func (c *channel) writeRequests(files requestFiles) {
	defer files.close()
	var lines []byte
	for range c.hasOutput {
		runtime.Gosched() // callers that are ready to run add their lines to this write
		c.mu.Lock()
		lines, c.output = c.output, lines[:0]
		hasEnded := c.hasEnded
		c.mu.Unlock()

		if hasEnded || files.send(lines) != nil {
			break
		}
		if cap(lines) > maxSpareOutput {
			lines = nil
		}
	}

	c.mu.Lock()
	c.end()
	c.mu.Unlock()

	// After a crash, the next daemon keeps the old locks only while the old mount is in use.
	c.lostHolders.Wait()
}

// readFeed passes the daemon's reports on, until the channel ends. It closes fd.
func (c *channel) readFeed(fd int) {
	defer unix.Close(fd)
	buffer := make([]byte, feedBufferSize)
	wasInVain := false
	for {
		askedAt := boottime.Now()
		n, err := unix.Read(fd, buffer)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		report, now := string(buffer[:max(n, 0)]), boottime.Now()
		if !c.handleReport(report, askedAt, now) {
			return
		}

		// At the user's memory limit, a read does not wait for news.
		isInVain := strings.IndexByte(report, '\n') == n-1 && now-askedAt < shortagePause
		if isInVain && wasInVain {
			time.Sleep(shortagePause)
		}
		wasInVain = isInVain

		// The callers that were just woken would otherwise wait until the runtime notices that the
		// next read blocks. After a slow read, this process may be too busy to risk its lease for that.
		if now-askedAt < quickReadTime {
			runtime.Gosched()
		}
	}
}

// handleReport takes the result of one read, which is empty if that has failed. It returns false
// once the channel has ended.
func (c *channel) handleReport(report string, askedAt, now time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if report == "" || c.hasEnded {
		c.end()
		return false
	}
	if len(c.locks) > 0 {
		c.lastUsedAt = now
	} else if now-c.lastUsedAt >= maxIdleTime {
		c.end()
		return false
	}

	leaseLine, lines, _ := strings.Cut(report, "\n")
	c.updateLease(leaseLine, askedAt, now)

	for line := range strings.Lines(lines) {
		c.receiveLine(strings.TrimSuffix(line, "\n"))
	}
	if c.lease.isValid && len(report) <= fullReportSize {
		for _, line := range c.heldBack {
			c.handleLine(line)
		}
		c.heldBack = nil
	}
	return true
}

// receiveLine holds back a grant while there is no valid lease, because the report may be from before
// a pause of this process. The grant then waits for a valid lease, and for all losses reported with it.
func (c *channel) receiveLine(line string) {
	kind, _, _ := strings.Cut(line, " ")
	needsLease := kind == "granted" || kind == "converted" || kind == "blocking"
	if needsLease && (!c.lease.isValid || len(c.heldBack) > 0) {
		c.heldBack = append(c.heldBack, line)
	} else {
		c.handleLine(line)
	}
}

func (c *channel) handleLine(line string) {
	l := c.locks[numberField(line, " tag=")]
	if l == nil {
		return
	}
	switch kind, _, _ := strings.Cut(line, " "); kind {
	case "granted":
		l.noteGrant(numberField(line, " token="))
	case "failed":
		l.noteRefusal(errnoField(line))
	case "lost":
		l.noteLoss(ioc.Field(line, "reason"))
	case "blocking":
		signal(l.blockedChannel())
	case "converted":
		l.noteConversion(line)
	case "value", "done":
		l.noteAnswer(kind, line)
	case "released":
		if numberField(line, " errno=") == uint64(unix.EIO) {
			l.noteLoss(ioc.Field(line, "reason"))
		}
		l.noteRelease(ErrUnlocked)
	}
}

// numberField returns the number after a prefix such as " tag=", or 0 if there is none.
func numberField(line, prefix string) (number uint64) {
	_, digits, _ := strings.Cut(line, prefix)
	for i := 0; i < len(digits) && '0' <= digits[i] && digits[i] <= '9'; i++ {
		number = number*10 + uint64(digits[i]-'0')
	}
	return number
}

// errnoField returns nil for errno=0.
func errnoField(line string) error {
	if errno := numberField(line, " errno="); errno != 0 {
		return unix.Errno(errno)
	}
	return nil
}

// end loses the channel's locks, fails its requests, and stops its goroutines. It may be called
// more than once. The caller must hold mu.
func (c *channel) end() {
	if c.hasEnded {
		return
	}
	c.hasEnded = true
	signal(c.hasOutput)
	c.lease.stopTimer()

	channels.retire(c)
	for c.dirs.Len() > 0 {
		c.dirs.Front().Value.(*attachment).remove()
	}
	for _, l := range c.locks {
		if l.isInUse() {
			l.hasOutlivedChannel = true
			c.lostHolders.Add(1)
		}
		l.settle(unix.ENOTCONN)
		l.noteLoss("")
		l.noteRelease(unix.ENOTCONN)
	}
}
