package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

const (
	// explanationTime is how long after its deadline a request may look for what was in its way.
	explanationTime = 100 * time.Millisecond
	// maxStatusReads limits how many requests do that at once, so that a crowd of timeouts is cheap.
	maxStatusReads = 4
	// maxNamedLocks is how many locks an error names.
	maxNamedLocks = 3
)

// A failedWait is a request or a conversion that was not granted.
type failedWait struct {
	op       string
	name     string // empty for any slot
	mode     Mode
	heldMode Mode // 0 unless it is a conversion
}

// waitError is like keyError. After a timeout, it also tries to say what was in the way.
func (s *Locks) waitError(ctx context.Context, w failedWait, err error) error {
	err = s.keyError(w.op, w.name, err)
	if e, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, ErrTimeout) {
		if reason := s.explainTimeout(ctx, w); reason != "" {
			e.Err = fmt.Errorf("%w; %s", e.Err, reason)
		}
	}
	return err
}

// explainTimeout returns "" if it cannot find out in time.
func (s *Locks) explainTimeout(expired context.Context, w failedWait) string {
	deadline, _ := expired.Deadline()
	ctx, cancel := context.WithDeadline(context.Background(), deadline.Add(explanationTime))
	defer cancel()
	if s.statusReads.Add(1) > maxStatusReads || ctx.Err() != nil {
		s.statusReads.Add(-1)
		return ""
	}

	reasons := make(chan string, 1)
	go func() {
		defer s.statusReads.Add(-1)
		// The read gets no deadline, so that a slow one keeps counting toward the limit.
		reasons <- w.explain(s.readSurroundings(context.Background(), cmp.Or(w.name, directoryName)))
	}()
	select {
	case reason := <-reasons:
		return reason
	case <-ctx.Done():
		return ""
	}
}

// readSurroundings returns a file's status, or an empty one after an error. A key that was blocked
// only from above has lost its file along with the request, so the directory is asked instead.
func (s *Locks) readSurroundings(ctx context.Context, name string) fileStatus {
	status, err := s.source.readStatus(ctx, name)
	if err != nil || status.exists {
		return status
	}
	directory, _ := s.source.readStatus(ctx, directoryName)
	for _, l := range directory.held {
		l.path = cmp.Or(s.dir, ".")
		status.above = append(status.above, l)
	}
	status.above = append(status.above, directory.above...)
	return status
}

func (w failedWait) explain(status fileStatus) string {
	blockers := w.findBlockers(status)
	if len(blockers) == 0 && status.waiters > 0 {
		return "other requests are waiting for it"
	}

	var parts []string
	for _, l := range blockers[:min(len(blockers), maxNamedLocks)] {
		parts = append(parts, fmt.Sprintf("%s is held in %v by %s:%d/%s", cmp.Or(l.path, "it"), l.Mode, l.Host, l.PID, l.Command))
	}
	if more := len(blockers) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(parts, "; ")
}

func (w failedWait) findBlockers(status fileStatus) (blockers []listedLock) {
	own := slices.IndexFunc(status.held, func(l listedLock) bool { return l.Mode == w.heldMode && l.PID == os.Getpid() })
	for i, l := range status.held {
		if i != own && l.Mode.excludes(w.mode) {
			blockers = append(blockers, l)
		}
	}
	for _, l := range status.above {
		if l.Mode.excludes(w.mode.intent()) {
			l.path = "the directory " + l.path
			blockers = append(blockers, l)
		}
	}
	for _, l := range status.below {
		if l.Mode.intent().excludes(w.mode) && path.Base(l.path) != queueName {
			blockers = append(blockers, l)
		}
	}
	return blockers
}
