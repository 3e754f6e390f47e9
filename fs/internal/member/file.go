// Package member implements the open file through which a program registers a member of a service.
//
// The program writes to DIR/.lock@nl,member=ID/NAME, and repeats that write about once a second;
// the manual's protocol.md has the format. A write that agrees with the replicated state
// (lockd/state/member.go) only restarts the TTL. Any other one makes the state agree. So the same
// write registers, renews, and returns after an outage, and the daemon retries nothing.
package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const (
	// maxValue keeps a request within one FUSE message.
	maxValue = 64 << 10

	// lateTimerGrace is how long a member has to renew once its daemon continues after a pause, or
	// after a reload. Its write may have been waiting all along.
	lateTimerGrace = time.Second

	// maxRecallPause ends the attempts to register a name whose locks seem to be only cached.
	maxRecallPause = 200 * time.Millisecond
)

// A Source opens the member files of one mount. All its fields must be set.
type Source struct {
	Host        *lockd.Host
	Permissions *permission.Checker
	Context     context.Context // canceled on unmount
	// CheckCreation returns the error that creating a file in dir would produce.
	CheckCreation func(c *lockd.Call, dir *state.Node, name string) syscall.Errno
}

// A Target is the registration that a file is opened for.
type Target struct {
	Dir  uint64
	Name string
	ID   uint64
	UID  uint32 // of the opener
}

// Open returns a file that has registered nothing yet.
func (s *Source) Open(t Target) *File {
	f := &File{source: s, state: Handover{Dir: t.Dir, Path: s.Host.View().Path(t.Dir), Name: t.Name, ID: t.ID, UID: t.UID}}
	f.state.MayExist = f.findOwn() != nil // from an earlier descriptor
	return f
}

// Import restores a file that the previous daemon has exported. Its TTL waits for [File.Resume].
func (s *Source) Import(x *Handover) *File { return &File{source: s, state: *x} }

// A File is an open descriptor through which a program keeps one member registered.
type File struct {
	source *Source

	mu    sync.Mutex
	state Handover
	timer *time.Timer // nil unless the TTL is running
}

// Handover is a File's state. It is handed over in a reload.
type Handover struct {
	Dir      uint64
	Path     string // of Dir
	Name     string
	ID       uint64
	UID      uint32        // of the opener
	Deadline time.Duration // the end of the TTL, on the host's clock; 0 if there is none
	MayExist bool          // a Register has been sent, and no Unregister since
}

// A request is the data of one write.
type request struct {
	isLeave bool
	health  state.Health
	ttl     time.Duration // 0 means none
	value   []byte
}

func parseRequest(data []byte) (r request, _ error) {
	head, value, _ := bytes.Cut(data, []byte(" data="))
	ttl, hasTTL := strings.CutPrefix(string(head), "up ttl=")
	switch {
	case strings.TrimSuffix(string(data), "\n") == "leave":
		return request{isLeave: true}, nil
	case len(value) > maxValue:
		return r, syscall.EFBIG
	case len(value) == 0:
		return r, syscall.EINVAL
	case string(head) == "up":
	case string(head) == "failing":
		r.health = state.Failing
	case hasTTL:
		var err error
		if r.ttl, err = duration.Parse(ttl); err != nil || r.ttl <= 0 || r.ttl > state.MaxHoldDuration {
			return r, syscall.EINVAL
		}
	default:
		return r, syscall.EINVAL
	}
	r.value = value
	return r, nil
}

// Write handles one request, and returns once the cluster has the request's outcome. Calls must not
// overlap.
func (f *File) Write(c *lockd.Call, data []byte) error {
	r, err := parseRequest(data)
	if err != nil {
		return err
	}
	if r.isLeave {
		return f.leave(c)
	}

	oldDeadline := f.setDeadline(0)
	err = f.apply(c, r)
	switch {
	case err != nil && r.health != state.Healthy: // it may still be listed, so its TTL must run on
		f.setDeadline(oldDeadline)
	case r.ttl != 0:
		f.setDeadline(f.source.Host.Now() + r.ttl)
	}
	return err
}

func (f *File) apply(c *lockd.Call, r request) error {
	host := f.source.Host
	if host.CheckLease() != nil {
		return syscall.EIO
	}
	if own := f.findOwn(); own != nil && r.matches(own.Member, host.Session()) {
		f.setMayExist(true)
		return nil
	}
	return f.register(c, r)
}

func (r request) matches(old *state.Member, session uint64) bool {
	return old.Session == session && old.Health == r.health && bytes.Equal(old.Value, r.value)
}

// findOwn returns the member's file if it has a member with our ID and user, and otherwise nil.
func (f *File) findOwn() *state.Node {
	n := f.source.Host.View().Lookup(f.state.Dir, f.state.Name)
	if n == nil || n.Member == nil || n.Member.ID != f.state.ID || n.Member.UID != f.state.UID {
		return nil
	}
	return n
}

// register tries again while hosts give up their cached locks on the file, which can also delete it.
func (f *File) register(c *lockd.Call, r request) error {
	for pause := time.Millisecond; pause < maxRecallPause; pause *= 2 {
		op, refusal := f.newRegister(c, r)
		if refusal != nil {
			return refusal
		}
		f.setMayExist(true)
		_, err := f.source.Host.Execute(c, &statepb.Command{Op: &statepb.Command_Register{Register: op}})
		if !errors.Is(err, state.Recalling) && !errors.Is(err, state.Stale) {
			return err
		}
		time.Sleep(pause)
	}
	return syscall.EBUSY
}

// newRegister returns the command for a request, unless the caller may not make it, or it would fail.
func (f *File) newRegister(c *lockd.Call, r request) (*statepb.Register, error) {
	source := f.source
	v := source.Host.View()
	dir, n := v.Node(f.state.Dir), v.Lookup(f.state.Dir, f.state.Name)
	isOwn := n != nil && n == f.findOwn() // it stays ours if the process drops its privileges
	switch {
	case dir == nil || v.Path(dir.Ino) != f.state.Path:
		return nil, syscall.ENOENT
	case !isOwn && !source.Permissions.MaySearch(c, dir):
		return nil, syscall.EACCES
	}

	pid := process.Tgid(c.PID)
	op := &statepb.Register{
		Parent: dir.Ino, Name: []byte(f.state.Name), Id: f.state.ID, Health: uint32(r.health), Value: r.value,
		Holder:        &statepb.Holder{Pid: pid, Uid: f.state.UID, Comm: []byte(process.Comm(pid))},
		ReplacesValue: dir.Ephemeral, // a value there belongs to a lock that has ended
	}
	if n == nil {
		if refusal := source.CheckCreation(c, dir, f.state.Name); refusal != 0 {
			return nil, refusal
		}
		op.Perm = permission.NewFilePerm(dir, c)
		op.Uid, op.Gid = permission.NewFileOwner(dir, c)
		if lostReaders := dir.Perm & 0o044 &^ op.Perm; lostReaders != 0 { // a watch would not tell them
			source.Permissions.Logger.Warn("a member's umask hides it from users who may list its service",
				"service", f.state.Path, "member", f.state.Name, "uid", c.UID, "mode", fmt.Sprintf("%04o", op.Perm))
		}
	} else if isOwn || source.Permissions.OnFile(c, n, 0).Includes(permission.Write) {
		op.Ino = n.Ino
	} else {
		return nil, syscall.EACCES
	}

	code := v.CheckRegister(op, source.Host.Name())
	if code != state.Recalling {
		return op, code.Err()
	}
	var refusal error
	source.Host.EachLockMode(op.Ino, func(mode, _ queue.Mode, _ uint64) {
		if mode > queue.NL {
			refusal = syscall.EBUSY
		}
	})
	return op, refusal
}

func (f *File) leave(c *lockd.Call) error {
	f.setDeadline(0)
	if !f.Export().MayExist {
		return nil
	}
	err := f.source.Host.CheckLease()
	if err == nil {
		_, err = f.source.Host.Execute(c, f.newUnregister())
	}
	if err != nil && !errors.Is(err, state.NotFound) {
		f.leaveLater()
		return err
	}
	f.setMayExist(false)
	return nil
}

// leaveLater removes the member as soon as the cluster can be reached.
func (f *File) leaveLater() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.MayExist {
		f.state.MayExist = false
		f.source.Host.Submit(f.newUnregister())
	}
}

func (f *File) newUnregister() *statepb.Command {
	op := &statepb.Unregister{Parent: f.state.Dir, Name: []byte(f.state.Name), Id: f.state.ID}
	return &statepb.Command{Op: &statepb.Command_Unregister{Unregister: op}}
}

func (f *File) setMayExist(mayExist bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.MayExist = mayExist
}

// setDeadline replaces the end of the TTL, and returns the previous one. 0 means none.
func (f *File) setDeadline(deadline time.Duration) (old time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old = f.state.Deadline
	f.startTimer(deadline)
	return old
}

// startTimer implements setDeadline. The caller must hold mu.
func (f *File) startTimer(deadline time.Duration) {
	if f.timer != nil {
		f.timer.Stop()
		f.timer = nil
	}
	f.state.Deadline = deadline
	if deadline != 0 {
		f.timer = time.AfterFunc(deadline-f.source.Host.Now(), func() { f.expire(deadline) })
	}
}

// expire takes a member that has not renewed off the list. The deadline stays set, so that the next
// daemon repeats this if a reload loses the command.
func (f *File) expire(deadline time.Duration) {
	n := f.findOwn()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch now := f.source.Host.Now(); {
	case f.state.Deadline != deadline:
	case now-deadline > lateTimerGrace, f.source.Host.CheckLease() != nil:
		f.startTimer(now + lateTimerGrace)
	case n != nil && n.Member.Health == state.Healthy:
		old := n.Member
		f.source.Host.Submit(&statepb.Command{Op: &statepb.Command_Register{Register: &statepb.Register{
			Parent: n.Parent, Name: []byte(n.Name), Ino: n.Ino, Id: old.ID, Health: uint32(state.Silent), Value: old.Value,
			Holder: &statepb.Holder{Pid: old.PID, Uid: old.UID, Comm: []byte(old.Comm)},
		}}})
	}
}

// Release removes the member, unless it is the daemon that stops. The member is then away.
func (f *File) Release() {
	f.setDeadline(0)
	if isUnmounted := f.source.Context.Err() != nil; !isUnmounted || !f.source.Host.IsShuttingDown() {
		f.leaveLater()
	}
}

// FixedBytes returns how much memory to charge to the user for as long as the file is open.
func (f *File) FixedBytes() int { return len(f.state.Path) + len(f.state.Name) }

// Export returns the file's state for a reload.
func (f *File) Export() *Handover {
	f.mu.Lock()
	defer f.mu.Unlock()
	return new(f.state)
}

// Resume starts the TTL of a member that a reload has handed over.
func (f *File) Resume() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Deadline != 0 && f.timer == nil {
		f.startTimer(max(f.state.Deadline, f.source.Host.Now()+lateTimerGrace))
	}
}
