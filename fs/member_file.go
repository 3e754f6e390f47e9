package fs

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A program registers a member by writing to DIR/.lock@nl,member=ID/NAME, and repeats that write
// about once a second; the manual's protocol.md has the format. A write that agrees with the
// replicated state (lockd/state/member.go) only restarts the TTL. Any other one makes the state agree.
// So the same write registers, renews, and returns after an outage, and the daemon retries nothing.

const (
	// maxMemberValue keeps a request within one FUSE message.
	maxMemberValue = 64 << 10

	// lateTimerGrace is how long a member has to renew once its daemon continues after a pause, or
	// after a reload. Its write may have been waiting all along.
	lateTimerGrace = time.Second

	// maxRecallPause ends the attempts to register a name whose locks seem to be only cached.
	maxRecallPause = 200 * time.Millisecond
)

// A memberFile is such an open file. It implements virtualfile.File.
type memberFile struct {
	fs *FS

	mu    sync.Mutex
	state MemberHandover
	timer *time.Timer // nil unless the TTL is running
}

// MemberHandover is a memberFile's state. It is handed over in a reload.
type MemberHandover struct {
	Dir      uint64
	Path     string // of Dir
	Name     string
	ID       uint64
	UID      uint32        // of the opener
	Deadline time.Duration // the end of the TTL, on the host's clock; 0 if there is none
	MayExist bool          // a Register has been sent, and no Unregister since
}

// A memberRequest is the data of one write.
type memberRequest struct {
	isLeave bool
	health  state.Health
	ttl     time.Duration // 0 means none
	value   []byte
}

func (f *FS) openMember(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	switch access := in.Flags & syscall.O_ACCMODE; {
	case access != syscall.O_WRONLY && access != syscall.O_RDWR:
		return fuse.EINVAL
	case f.options.Restrictions.ReadOnly:
		return fuse.EROFS
	case f.isLockName(a.target.name):
		return fuse.EINVAL
	case f.host.CheckLease() != nil:
		return fuse.EIO
	}
	m := &memberFile{fs: f, state: MemberHandover{
		Dir: a.target.dir, Path: f.host.View().Path(a.target.dir), Name: a.target.name, ID: a.MemberID, UID: in.Uid,
	}}
	m.state.MayExist = m.findOwn() != nil // from an earlier descriptor
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM | fuse.FOPEN_NOFLUSH
	return f.addFile(in, m, out)
}

func parseMemberRequest(data []byte) (r memberRequest, errno syscall.Errno) {
	head, value, _ := bytes.Cut(data, []byte(" data="))
	ttl, hasTTL := strings.CutPrefix(string(head), "up ttl=")
	switch {
	case strings.TrimSuffix(string(data), "\n") == "leave":
		return memberRequest{isLeave: true}, 0
	case len(value) > maxMemberValue:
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
	return r, 0
}

// write returns once the cluster has the request's outcome. The kernel sends one at a time.
func (m *memberFile) write(c *lockd.Call, data []byte) syscall.Errno {
	r, refusal := parseMemberRequest(data)
	if refusal != 0 {
		return refusal
	}
	if r.isLeave {
		return m.leave(c)
	}

	oldDeadline := m.setDeadline(0)
	errno := m.apply(c, r)
	switch {
	case errno != 0 && r.health != state.Healthy: // it may still be listed, so its TTL must run on
		m.setDeadline(oldDeadline)
	case r.ttl != 0:
		m.setDeadline(m.fs.host.Now() + r.ttl)
	}
	return errno
}

func (m *memberFile) apply(c *lockd.Call, r memberRequest) syscall.Errno {
	host := m.fs.host
	if host.CheckLease() != nil {
		return syscall.EIO
	}
	if own := m.findOwn(); own != nil && r.matches(own.Member, host.Session()) {
		m.setMayExist(true)
		return 0
	}
	return m.register(c, r)
}

func (r memberRequest) matches(m *state.Member, session uint64) bool {
	return m.Session == session && m.Health == r.health && bytes.Equal(m.Value, r.value)
}

// findOwn returns the member's file if it has a member with our ID and user, and otherwise nil.
func (m *memberFile) findOwn() *state.Node {
	n := m.fs.host.View().Lookup(m.state.Dir, m.state.Name)
	if n == nil || n.Member == nil || n.Member.ID != m.state.ID || n.Member.UID != m.state.UID {
		return nil
	}
	return n
}

// register tries again while hosts give up their cached locks on the file, which can also delete it.
func (m *memberFile) register(c *lockd.Call, r memberRequest) syscall.Errno {
	for pause := time.Millisecond; pause < maxRecallPause; pause *= 2 {
		op, refusal := m.newRegister(c, r)
		if refusal != 0 {
			return refusal
		}
		m.setMayExist(true)
		_, err := m.fs.host.Execute(c, &statepb.Command{Op: &statepb.Command_Register{Register: op}})
		if !errors.Is(err, state.Recalling) && !errors.Is(err, state.Stale) {
			return errno(err, treeCall)
		}
		time.Sleep(pause)
	}
	return syscall.EBUSY
}

// newRegister returns the command for a request, unless the caller may not make it, or it would fail.
func (m *memberFile) newRegister(c *lockd.Call, r memberRequest) (*statepb.Register, syscall.Errno) {
	f, v := m.fs, m.fs.host.View()
	dir, n := v.Node(m.state.Dir), v.Lookup(m.state.Dir, m.state.Name)
	isOwn := n != nil && n == m.findOwn() // it stays ours if the process drops its privileges
	switch {
	case dir == nil || v.Path(dir.Ino) != m.state.Path:
		return nil, syscall.ENOENT
	case !isOwn && !f.permissions.MaySearch(c, dir):
		return nil, syscall.EACCES
	}

	pid := process.Tgid(c.PID)
	op := &statepb.Register{
		Parent: dir.Ino, Name: []byte(m.state.Name), Id: m.state.ID, Health: uint32(r.health), Value: r.value,
		Holder:        &statepb.Holder{Pid: pid, Uid: m.state.UID, Comm: []byte(process.Comm(pid))},
		ReplacesValue: dir.Ephemeral, // a value there belongs to a lock that has ended
	}
	if n == nil {
		if refusal := f.nameRules.checkCreation(c, dir, m.state.Name); refusal != 0 {
			return nil, refusal
		}
		op.Perm = newFilePerm(dir, c.PID)
		op.Uid, op.Gid = newFileOwner(dir, c)
	} else if isOwn || f.permissions.OnFile(c, n, 0).Includes(permission.Write) {
		op.Ino = n.Ino
	} else {
		return nil, syscall.EACCES
	}

	code := v.CheckRegister(op, f.host.Name())
	if code != state.Recalling {
		return op, errno(code.Err(), treeCall)
	}
	var refusal syscall.Errno
	f.host.EachLockMode(op.Ino, func(mode, _ queue.Mode, _ uint64) {
		if mode > queue.NL {
			refusal = syscall.EBUSY
		}
	})
	return op, refusal
}

func (m *memberFile) leave(c *lockd.Call) syscall.Errno {
	m.setDeadline(0)
	if !m.export().MayExist {
		return 0
	}
	err := m.fs.host.CheckLease()
	if err == nil {
		_, err = m.fs.host.Execute(c, m.newUnregister())
	}
	if err != nil && !errors.Is(err, state.NotFound) {
		m.leaveLater()
		return errno(err, treeCall)
	}
	m.setMayExist(false)
	return 0
}

// leaveLater removes the member as soon as the cluster can be reached.
func (m *memberFile) leaveLater() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state.MayExist {
		m.state.MayExist = false
		m.fs.host.Submit(m.newUnregister())
	}
}

func (m *memberFile) newUnregister() *statepb.Command {
	op := &statepb.Unregister{Parent: m.state.Dir, Name: []byte(m.state.Name), Id: m.state.ID}
	return &statepb.Command{Op: &statepb.Command_Unregister{Unregister: op}}
}

func (m *memberFile) setMayExist(mayExist bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state.MayExist = mayExist
}

// setDeadline replaces the end of the TTL, and returns the previous one. 0 means none.
func (m *memberFile) setDeadline(deadline time.Duration) (old time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old = m.state.Deadline
	m.startTimer(deadline)
	return old
}

// startTimer implements setDeadline. The caller must hold mu.
func (m *memberFile) startTimer(deadline time.Duration) {
	if m.timer != nil {
		m.timer.Stop()
		m.timer = nil
	}
	m.state.Deadline = deadline
	if deadline != 0 {
		m.timer = time.AfterFunc(deadline-m.fs.host.Now(), func() { m.expire(deadline) })
	}
}

// expire takes a member that has not renewed off the list. The deadline stays set, so that the next
// daemon repeats this if a reload loses the command.
func (m *memberFile) expire(deadline time.Duration) {
	n := m.findOwn()
	m.mu.Lock()
	defer m.mu.Unlock()
	switch now := m.fs.host.Now(); {
	case m.state.Deadline != deadline:
	case now-deadline > lateTimerGrace, m.fs.host.CheckLease() != nil:
		m.startTimer(now + lateTimerGrace)
	case n != nil && n.Member.Health == state.Healthy:
		old := n.Member
		m.fs.host.Submit(&statepb.Command{Op: &statepb.Command_Register{Register: &statepb.Register{
			Parent: n.Parent, Name: []byte(n.Name), Ino: n.Ino, Id: old.ID, Health: uint32(state.Silent), Value: old.Value,
			Holder: &statepb.Holder{Pid: old.PID, Uid: old.UID, Comm: []byte(old.Comm)},
		}}})
	}
}

// Release removes the member, unless it is the daemon that stops. The member is then away.
func (m *memberFile) Release() {
	m.setDeadline(0)
	if isUnmounted := m.fs.ctx.Err() != nil; !isUnmounted || !m.fs.host.IsShuttingDown() {
		m.leaveLater()
	}
}

func (m *memberFile) Read(*lockd.Call, uint64, []byte) (int, syscall.Errno) { return 0, 0 }

func (m *memberFile) Poll(uint64, uint32) uint32 { return conn.PollReadable | conn.PollWritable }

func (m *memberFile) FixedBytes() int { return len(m.state.Path) + len(m.state.Name) }

func (m *memberFile) export() *MemberHandover {
	m.mu.Lock()
	defer m.mu.Unlock()
	return new(m.state)
}

// resume starts the TTL of a member that a reload has handed over.
func (m *memberFile) resume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state.Deadline != 0 && m.timer == nil {
		m.startTimer(max(m.state.Deadline, m.fs.host.Now()+lateTimerGrace))
	}
}
