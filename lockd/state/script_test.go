package state

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestScripts runs the golden scripts in testdata/scripts. Two directives apply commands, which are
// listed one per line:
//
//	apply [t=SECONDS]       puts each command in its own log entry
//	entry [t=SECONDS]       puts all commands in a single log entry
//
// A command starts with the name of its host, or with "-" if it needs no host. To save space, this
// summary shows several commands per line:
//
//	HOST open [ttl=MS]      HOST leave|expire|restart|renew [clock=]    - tick [clock=]
//	HOST mkdir|make PATH [perm=] [uid=] [lock] [key-file|keeps-file]
//	HOST ln PATH NEW-PATH    HOST symlink PATH TARGET [uid=]
//	HOST rm|rmdir PATH [posix] [drop] [ino=]       HOST mv PATH PATH [noreplace] [posix] [drop]
//	HOST attr PATH [perm= uid= gid= mtime=]        HOST xattr PATH NAME VALUE [create|replace]
//	HOST rmxattr PATH NAME
//	HOST acquire PATH=WANT|PATH=KEEP:WANT... [noqueue|try|headque|quecvt|altpr|altcw|expedite]
//	    [convert]
//	HOST release PATH [KEEP]    HOST cancel PATH    HOST inuse PATH WAITER
//	HOST removable|fixed PATH    HOST forget PATH    HOST keep PATH [copy=INDEX]
//	HOST commit PATH VALUE [base=] [of-key] [of-term]    HOST end-term PATH
//	HOST write PATH OFFSET BYTES    HOST append PATH BYTES    HOST truncate PATH SIZE
//	HOST invalidate PATH    HOST update PATH NAME[@GENERATION][:VALUE]…
//	HOST persist|adopt PATH id= mode= [key=]    HOST unpersist|close PATH id=    HOST revoke PATH
//	HOST persist … time=SECONDS [note=]
//	HOST unkey PATH [note=] [force]    - advance from=SECONDS by=SECONDS
//	HOST lock PATH OWNER r|w START-END [wait=ID] [ofd]   HOST unlock PATH OWNER START-END|all
//	HOST rcancel ID
//	HOST held PATH ID MODE [pid=] [nodlckblk]    HOST gone PATH ID
//	HOST confirm NUMBER [stuck|wrong] [round=]
//	HOST waits PATH ID MODE [pid=] [at=PATH] [rank=] [first] [holds=PATH:ID,…] [convert] [range=ID]
//	    [nodlckwt] [nodlckblk]
//	HOST watch INO…      HOST tell EVENT PATH MODE [wanted=MODE] [pid=] [comm=] [token=] [lost=]
//	- limits NAME=N...   - format uid gid    - barrier
//	- host ID NAME [ADDRESS] [durable]    - unhost ID    - level to=LEVEL
//
// PATH may be #INO, and `seq=N` overrides a command's sequence number. mv, xattr and rmxattr accept
// `held`, which says that the host holds the lock that is required to change or move a fence.
//
// The directives `reports`, `suspicions`, `deadlocks`, `tree`, `locks`, `ranges`, `sessions`,
// `level`, `hosts`, `usage` and `counts` print the state. `getlk` looks for a conflicting byte
// range, and `limit steps=N` sets the step budget per entry.
//
// A script runs at the newest format level. A script about an old rule begins with the directive
// `start level=N`, and its name begins with "level". The directive `level` prints "newest" for the
// newest level, so that adding a level changes no output.
//
// After every step, the test checks that:
//   - the invariants hold;
//   - a replica restored from the previous snapshot produces the same changes and digest;
//   - earlier views are unchanged.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/scripts", func(t *testing.T, path string) {
		r := newScript(t)
		datadriven.RunTest(t, path, r.run)
	})
}

// TestScriptsAtFirstLevel covers the code that searches for deadlocks and checks a move below level
// 4. That code is separate, but must give the same results in these scripts.
func TestScriptsAtFirstLevel(t *testing.T) {
	for _, name := range []string{"deadlock", "deadlock_behind_victim", "deadlock_denied", "deadlock_intents", "rename"} {
		t.Run(name, func(t *testing.T) {
			text, err := os.ReadFile("testdata/scripts/" + name)
			if err != nil {
				t.Fatal(err)
			}
			datadriven.RunTestFromString(t, "start level=1\n----\n\n"+string(text), newScript(t).run)
		})
	}
}

type script struct {
	t       *testing.T
	state   *State
	replica *State
	index   uint64
	hosts   map[string]uint64 // session ID by name
	seqs    map[uint64]uint64
	time    int64
	views   []*View
	digests [][32]byte
	copies  map[endedCopy]*Node // deleted nodes, as a host remembers them
}

// endedCopy identifies a deleted node by its inode number and the log index of its deletion.
type endedCopy struct{ ino, index uint64 }

func newScript(t *testing.T) *script {
	return &script{
		t: t, state: newAtLevel(NewestLevel), replica: newAtLevel(NewestLevel),
		hosts: map[string]uint64{}, seqs: map[uint64]uint64{}, copies: map[endedCopy]*Node{},
	}
}

// newAtLevel returns the state before the first entry, raised to the given format level.
func newAtLevel(level uint32) *State {
	s := New()
	s.raiseLevel(&statepb.RaiseLevel{Level: level})
	s.changes = nil
	return s
}

func (r *script) run(t *testing.T, d *datadriven.TestData) string {
	r.t = t
	var out strings.Builder
	switch d.Cmd {
	case "start":
		if len(r.views) > 0 {
			t.Fatal("start must be the first directive")
		}
		var level int
		d.ScanArgs(t, "level", &level)
		r.state, r.replica = newAtLevel(uint32(level)), newAtLevel(uint32(level))
	case "apply", "entry":
		if d.HasArg("t") {
			var sec int64
			d.ScanArgs(t, "t", &sec)
			r.time = sec
		}
		r.applyLines(&out, strings.Split(strings.TrimSpace(d.Input), "\n"), d.Cmd == "entry")
	case "tree":
		r.showTree(&out, Root)
	case "locks":
		v := r.state.View()
		for l := range v.AllHostLocks() {
			if l.Session == OrphanHolder {
				fmt.Fprintf(&out, "%s orphan locks mode=%v\n", r.nodeName(v, l.Ino), l.Mode)
				continue
			}
			fmt.Fprintf(&out, "%s session=%d mode=%v", r.nodeName(v, l.Ino), l.Session, l.Mode)
			if l.Wanted != queue.None {
				fmt.Fprintf(&out, " wanted=%v place=%d", l.Wanted, l.Place)
			}
			if l.Convert {
				out.WriteString(" convert")
			}
			if l.IsTryLock {
				out.WriteString(" try")
			}
			out.WriteByte('\n')
		}
		for p := range v.AllPersistentLocks() {
			fmt.Fprintf(&out, "%s persistent mode=%v by=%s:%d since=%d orphan=%v", v.Path(p.Ino), p.Mode, p.Host, p.PID, p.Since/1e9, p.IsOrphan())
			if t := p.Options; t != nil {
				fmt.Fprintf(&out, " key=%d note=%q revoked=%v time=%v ends=%v clock=%v", t.Key, t.Note, t.IsRevoked, t.Duration, t.expiresAt, v.Clock())
			}
			out.WriteByte('\n')
		}
	case "ranges":
		v := r.state.View()
		for ino := range v.RangeFiles() {
			for x := range v.Ranges(ino) {
				fmt.Fprintf(&out, "%s %d/%d %s\n", r.nodeName(v, ino), x.Session, x.Owner, formatSpan(x))
			}
			for x := range v.RangeWaits(ino) {
				fmt.Fprintf(&out, "%s %d/%d %s waits id=%d\n", r.nodeName(v, ino), x.Session, x.Owner, formatSpan(x.Range), x.ID)
			}
		}
	case "getlk":
		var path, kind, at string
		var session, owner uint64
		d.ScanArgs(t, "path", &path)
		d.ScanArgs(t, "session", &session)
		d.ScanArgs(t, "owner", &owner)
		d.ScanArgs(t, "type", &kind)
		d.ScanArgs(t, "at", &at)
		start, end := parseSpan(t, at)
		x, ok := r.state.View().RangeConflict(r.resolvePath(path), Range{Session: session, Owner: owner, Write: kind == "w", Start: start, End: end})
		if !ok {
			return "free\n"
		}
		return fmt.Sprintf("%d/%d %s pid=%d\n", x.Session, x.Owner, formatSpan(x), x.PID)
	case "sessions":
		for x := range r.state.View().Sessions() {
			fmt.Fprintf(&out, "%d host=%s seq=%d locks=%d ranges=%d renewed=%d stamp=%d ttl=%v", x.ID, x.Host, x.Seq, x.Locks, x.Ranges, x.Renewed, x.Stamp, x.TTL)
			if len(x.Watches) > 0 {
				fmt.Fprintf(&out, " watches=%v", x.Watches)
			}
			out.WriteByte('\n')
		}
	case "level":
		if level := r.state.Level(); level == NewestLevel {
			fmt.Fprintln(&out, "newest")
		} else {
			fmt.Fprintln(&out, level)
		}
	case "hosts":
		v := r.state.View()
		for h := range v.Hosts() {
			byID, _ := v.Host(h.ID)
			if named, _ := v.HostByName(h.Name); h != named || h != byID {
				t.Fatalf("host lookups disagree: listed %+v, by ID %+v, by name %+v", h, byID, named)
			}
			fmt.Fprintf(&out, "%s name=%s address=%s durable=%v\n", h.ID, h.Name, h.Address, h.Durable)
		}
	case "reports", "suspicions", "deadlocks":
		r.showReports(&out, d.Cmd)
	case "counts":
		nodes, bytes := r.state.View().Counts()
		fmt.Fprintf(&out, "nodes=%d bytes=%d\n", nodes, bytes)
	case "limit":
		d.ScanArgs(t, "steps", &r.state.stepsPerEntry)
	case "usage":
		for uid, u := range r.state.View().Usages() {
			fmt.Fprintf(&out, "%d %+v\n", uid, u)
		}
	case "rebase":
		r.state.ResetForRestore()
		r.replica.ResetForRestore()
		fmt.Fprintf(&out, "token base %d\n", r.state.View().TokenBase())
	default:
		t.Fatalf("unknown directive %s", d.Cmd)
	}
	r.verify()
	return out.String()
}

func formatSpan(x Range) string {
	kind := "r"
	if x.Write {
		kind = "w"
	}
	if x.End == MaxOffset {
		return fmt.Sprintf("%s %d-eof", kind, x.Start)
	}
	return fmt.Sprintf("%s %d-%d", kind, x.Start, x.End)
}

func parseSpan(t *testing.T, s string) (uint64, uint64) {
	a, b, _ := strings.Cut(s, "-")
	start, err := strconv.ParseUint(a, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	if b == "eof" {
		return start, MaxOffset
	}
	end, err := strconv.ParseUint(b, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return start, end
}

func (r *script) nodeName(v *View, ino uint64) string {
	if p := v.Path(ino); p != "" {
		return p
	}
	return fmt.Sprintf("#%d", ino)
}

func (r *script) showTree(out *strings.Builder, ino uint64) {
	v := r.state.View()
	n := v.Node(ino)
	kind := "file"
	if n.Dir {
		kind = "dir"
	}
	fmt.Fprintf(out, "%s %s ino=%d %o %d:%d mtime=%d ctime=%d", r.nodeName(v, ino), kind, ino, n.Perm, n.UID, n.GID, n.Mtime/1e9, n.Ctime/1e9)
	if n.Symlink {
		fmt.Fprintf(out, " target=%q", n.Value)
	}
	if len(n.Links) > 0 {
		fmt.Fprintf(out, " links=%q", n.Links)
	}
	if n.Generation > 0 {
		fmt.Fprintf(out, " generation=%d value=%q", v.Generation(n), n.Value)
	}
	if n.Invalid {
		out.WriteString(" invalid")
	}
	if n.IsKeyFile() {
		out.WriteString(" key-file")
	}
	if n.IsTermValue {
		out.WriteString(" term-value")
	}
	if m := n.Member; m != nil {
		fmt.Fprintf(out, " member=%d(session=%d health=%d token=%d)", m.ID, m.Session, m.Health, m.Token>>TokenCountBits)
	}
	if n.IsUnlinked() {
		fmt.Fprintf(out, " keepers=%s", strings.ReplaceAll(strings.Trim(fmt.Sprint(v.RetainingSessions(ino)), "[]"), " ", ","))
	}
	for _, x := range n.Xattrs {
		fmt.Fprintf(out, " %s=%q", x.Name, x.Value)
	}
	out.WriteByte('\n')
	for c := range v.ReadDir(ino, "") {
		r.showTree(out, c.Ino)
	}
	if ino == Root {
		for o := range v.UnlinkedFiles() {
			r.showTree(out, o)
		}
	}
}

func (r *script) resolvePath(path string) uint64 {
	if n, ok := strings.CutPrefix(path, "#"); ok {
		ino, _ := strconv.ParseUint(n, 10, 64)
		return ino
	}
	parent, name := r.splitPath(path)
	if name == "" {
		return parent
	}
	if n := r.state.cur.Lookup(parent, name); n != nil {
		return n.Ino
	}
	return 999
}

func (r *script) splitPath(path string) (uint64, string) {
	ino := Root
	parts := strings.Split(strings.TrimPrefix(path, "/"), "/")
	for _, p := range parts[:len(parts)-1] {
		n := r.state.cur.Lookup(ino, p)
		if n == nil {
			return 999, "x"
		}
		ino = n.Ino
	}
	name := parts[len(parts)-1]
	if long, ok := strings.CutPrefix(name, "long:"); ok {
		n, _ := strconv.Atoi(long)
		name = strings.Repeat("n", n)
	}
	return ino, name
}

func (r *script) applyLines(out *strings.Builder, lines []string, isOneEntry bool) {
	var cmds []*statepb.Command
	for i, line := range lines {
		cmds = append(cmds, r.parseCommand(line))
		if !isOneEntry || i == len(lines)-1 {
			r.applyEntry(out, cmds)
			cmds = nil
		}
	}
}

func (r *script) applyEntry(out *strings.Builder, cmds []*statepb.Command) {
	r.index++
	entry := EncodeEntry(cmds)
	changes, err := r.state.Apply(r.index, entry)
	again, err2 := r.replica.Apply(r.index, entry)
	if err != nil || err2 != nil {
		r.t.Fatalf("apply: %v, %v", err, err2)
	}
	if !slices.Equal(changes, again) {
		r.t.Fatalf("the replica differs:\n%v\n%v", changes, again)
	}
	fmt.Fprintf(out, "%d:\n", r.index)
	for _, c := range changes {
		fmt.Fprintf(out, "  %v\n", c)
		if c.Kind == SessionOpened {
			r.hosts[c.Host] = c.Session
		}
	}
	v := r.state.View()
	for _, c := range changes {
		if n, index := v.DeletedNode(c.Ino); c.Kind == NodeRemoved && n != nil {
			r.copies[endedCopy{c.Ino, index}] = n
		}
	}
	r.verify()
}

// verify checks that the state's invariants hold, and that the views taken earlier are unchanged.
// It also checks that the state matches r.replica, a copy that was restored from the previous
// snapshot and has applied the same entries since.
func (r *script) verify() {
	r.t.Helper()
	if err := r.state.Check(); err != nil {
		r.t.Fatalf("index %d: %v", r.index, err)
	}
	for i, v := range r.views {
		if v.Digest() != r.digests[i] {
			r.t.Fatalf("index %d: the view of index %d has changed", r.index, v.Index())
		}
	}
	v := r.state.View()
	var snap bytes.Buffer
	if _, err := v.WriteTo(&snap); err != nil {
		r.t.Fatal(err)
	}
	var err error
	if r.replica.View().Digest() != v.Digest() {
		r.t.Fatalf("index %d: digests differ", r.index)
	}
	if r.replica, err = ReadSnapshot(&snap); err != nil {
		r.t.Fatalf("index %d: %v", r.index, err)
	}
	r.replica.SetStepsPerEntry(r.state.stepsPerEntry)
	if r.replica.View().Digest() != v.Digest() {
		r.t.Fatalf("index %d: digest after a snapshot differs", r.index)
	}
	if err := v.Check(); err != nil {
		r.t.Fatal(err)
	}
	r.views, r.digests = append(r.views, v), append(r.digests, v.Digest())
	if len(r.views) > 5 {
		r.views, r.digests = r.views[1:], r.digests[1:]
	}
}

// parseCommand parses one line of a script.
func (r *script) parseCommand(line string) *statepb.Command {
	f := strings.Fields(line)
	if len(f) < 2 {
		r.t.Fatalf("malformed line %q", line)
	}
	host, verb, args := f[0], f[1], f[2:]
	opt := map[string]string{}
	args = slices.DeleteFunc(args, func(a string) bool {
		k, v, has := strings.Cut(a, "=")
		is := (has && !strings.HasPrefix(k, "/") && !strings.HasPrefix(k, "#")) || slices.Contains(flagOptions, a)
		if is {
			opt[k] = v
		}
		return is
	})
	num := func(k string) uint64 {
		v, _ := strconv.ParseUint(opt[k], 0, 64)
		return v
	}
	oct := func(k string) *uint32 {
		if opt[k] == "" {
			return nil
		}
		v, _ := strconv.ParseUint(opt[k], 8, 32)
		x := uint32(v)
		return &x
	}
	dec := func(k string) *uint32 {
		if opt[k] == "" {
			return nil
		}
		x := uint32(num(k))
		return &x
	}
	is := func(k string) bool { _, ok := opt[k]; return ok }
	arg := func(i int) string {
		if i >= len(args) {
			r.t.Fatalf("line %q: too few words", line)
		}
		return args[i]
	}
	bytesAt := func(i int) []byte {
		s := arg(i)
		if n, ok := strings.CutPrefix(s, "zeros:"); ok {
			k, _ := strconv.Atoi(n)
			return make([]byte, k)
		}
		if s == "''" {
			return nil
		}
		return []byte(s)
	}
	integer := func(i int) uint64 {
		v, err := strconv.ParseUint(arg(i), 0, 64)
		if err != nil {
			r.t.Fatalf("line %q: %v", line, err)
		}
		return v
	}
	ino := func() uint64 { return r.resolvePath(arg(0)) }

	c := &statepb.Command{TimeUnixNs: r.time * 1e9}
	switch verb {
	case "open":
		c.Op = &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: host, Nonce: max(1, num("nonce")), Uid: uint32(num("uid")), Gid: uint32(num("gid")), Ttl: int64(num("ttl")) * 1e6}}
		return c
	case "leave", "expire", "restart":
		reason := map[string]statepb.EndReason{"leave": statepb.EndReason_LEAVE, "expire": statepb.EndReason_EXPIRED, "restart": statepb.EndReason_RESTART}[verb]
		renewed := num("renewed")
		if !is("renewed") {
			x, _ := r.state.View().Session(r.hosts[host])
			renewed = x.Renewed
		}
		c.Op = &statepb.Command_EndSession{EndSession: &statepb.EndSession{Session: r.hosts[host], Reason: reason, RenewedIndex: renewed}}
		return c
	case "renew":
		c.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Renewals: []*statepb.Renewal{{Session: r.hosts[host], Stamp: int64(num("stamp"))}}, Clock: num("clock"), Now: r.time * 1e9}}
		return c
	case "tick":
		c.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Clock: num("clock"), Now: r.time * 1e9}}
		return c
	case "advance":
		c.Op = newCommand(&statepb.AdvanceClock{From: int64(num("from")) * 1e9, By: int64(num("by")) * 1e9}).Op
		return c
	case "barrier":
		c.Op = &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}
		return c
	case "format":
		c.Op = &statepb.Command_Format{Format: &statepb.Format{Uid: uint32(num("uid")), Gid: uint32(num("gid"))}}
		return c
	case "host":
		op := &statepb.SetHost{Id: string(bytesAt(0)), Name: string(bytesAt(1)), Durable: is("durable"), Transient: is("transient")}
		if len(args) > 2 {
			op.Address = string(bytesAt(2))
		}
		c.Op = &statepb.Command_SetHost{SetHost: op}
		return c
	case "level":
		c.Op = &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: uint32(num("to"))}}
		return c
	case "unhost":
		c.Op = &statepb.Command_RemoveHost{RemoveHost: &statepb.RemoveHost{Id: arg(0), Absent: is("absent")}}
		return c
	case "limits":
		c.Op = &statepb.Command_SetLimits{SetLimits: &statepb.SetLimits{
			NameLen: num("name"), Depth: num("depth"), ValueLen: num("value"), Nodes: num("nodes"), Bytes: num("bytes"),
			XattrLen: num("xattr"), XattrsLen: num("xattrs"), Sessions: num("sessions"), Ranges: num("ranges"), HostLocks: num("locks"),
			UserNodes: num("usernodes"), UserBytes: num("userbytes"),
		}}
		return c
	}

	if id, err := strconv.ParseUint(host, 10, 64); err == nil {
		c.Session = id
	} else {
		c.Session = r.hosts[host]
	}
	if c.Session == 0 {
		r.t.Fatalf("line %q: no session", line)
	}
	r.seqs[c.Session]++
	c.Seq = r.seqs[c.Session]
	if is("seq") {
		c.Seq = num("seq")
		r.seqs[c.Session]--
	}
	switch verb {
	case "make", "mkdir":
		parent, name := r.splitPath(arg(0))
		op := &statepb.Make{Parent: parent, Name: []byte(name), Dir: verb == "mkdir", Perm: 0o644, Uid: uint32(num("uid")), Gid: uint32(num("gid")), Lock: is("lock")}
		op.KeyFile, op.KeepsFile = is("key-file"), is("keeps-file")
		if p := oct("perm"); p != nil {
			op.Perm = *p
		}
		if is("parent") {
			op.Parent = num("parent")
		}
		c.Op = &statepb.Command_Make{Make: op}
	case "ln":
		parent, name := r.splitPath(arg(1))
		c.Op = newCommand(&statepb.Make{Parent: parent, Name: []byte(name), Link: ino()}).Op
	case "symlink":
		parent, name := r.splitPath(arg(0))
		c.Op = newCommand(&statepb.Make{Parent: parent, Name: []byte(name), Target: bytesAt(1), Perm: 0o777, Uid: uint32(num("uid"))}).Op
	case "rm", "rmdir":
		parent, name := r.splitPath(arg(0))
		c.Op = &statepb.Command_Remove{Remove: &statepb.Remove{Parent: parent, Name: []byte(name), Dir: verb == "rmdir", Posix: is("posix"), Drop: is("drop"), Ino: num("ino")}}
	case "mv":
		parent, name := r.splitPath(arg(0))
		newParent, newName := r.splitPath(arg(1))
		c.Op = &statepb.Command_Rename{Rename: &statepb.Rename{Parent: parent, Name: []byte(name), NewParent: newParent, NewName: []byte(newName),
			Noreplace: is("noreplace"), Posix: is("posix"), Drop: is("drop"), Ino: num("ino"), LocksNewParent: is("held")}}
	case "attr":
		op := &statepb.SetAttr{Ino: ino(), Perm: oct("perm"), Uid: dec("uid"), Gid: dec("gid")}
		if is("mtime") {
			v := int64(num("mtime")) * 1e9
			op.Mtime = &v
		}
		c.Op = &statepb.Command_SetAttr{SetAttr: op}
	case "xattr":
		c.Op = &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{Ino: ino(), Name: []byte(arg(1)), Value: bytesAt(2), Create: is("create"), Replace: is("replace"),
			HoldsLock: is("held")}}
	case "rmxattr":
		c.Op = &statepb.Command_RemoveXattr{RemoveXattr: &statepb.RemoveXattr{Ino: ino(), Name: []byte(arg(1)), HoldsLock: is("held")}}
	case "forget":
		c.Op = &statepb.Command_Forget{Forget: &statepb.Forget{Ino: ino()}}
	case "keep":
		op := &statepb.Keep{Ino: ino()}
		if index := num("copy"); index != 0 {
			n := r.copies[endedCopy{op.Ino, index}]
			if n == nil {
				r.t.Fatalf("line %q: node %d did not end in entry %d", line, op.Ino, index)
			}
			op.Ended = CopyDeletedFile(n, index)
		}
		c.Op = &statepb.Command_Keep{Keep: op}
	case "removable", "fixed":
		c.Op = &statepb.Command_SetRemovable{SetRemovable: &statepb.SetRemovable{Ino: ino(), Removable: verb == "removable"}}
	case "acquire":
		var flags queue.Flags
		for _, w := range flagOptions {
			if x, ok := parseFlag(w); ok && is(w) {
				flags |= x
			}
		}
		op := &statepb.Acquire{}
		for _, a := range args {
			path, modes, _ := strings.Cut(a, "=")
			keep, want, has := strings.Cut(modes, ":")
			if !has {
				keep, want = "none", modes
			}
			k, _ := queue.ParseMode(keep)
			w, ok := queue.ParseMode(want)
			if !ok {
				r.t.Fatalf("malformed line %q", line)
			}
			op.Steps = append(op.Steps, &statepb.Step{Ino: r.resolvePath(path), Keep: uint32(k), Want: uint32(w), Flags: uint32(flags), Convert: is("convert")})
		}
		c.Op = &statepb.Command_Acquire{Acquire: op}
	case "release":
		keep := queue.None
		if len(args) > 1 {
			keep, _ = queue.ParseMode(arg(1))
		}
		c.Op = &statepb.Command_Release{Release: &statepb.Release{Ino: ino(), Keep: uint32(keep)}}
	case "cancel":
		c.Op = &statepb.Command_Cancel{Cancel: &statepb.Cancel{Ino: ino()}}
	case "inuse":
		c.Op = &statepb.Command_InUse{InUse: &statepb.InUse{Ino: ino(), Waiter: r.hosts[arg(1)]}}
	case "commit":
		base := r.state.cur.Node(ino())
		op := &statepb.Commit{Ino: ino(), Change: &statepb.Commit_Whole{Whole: bytesAt(1)}, Posix: is("posix")}
		op.OfKey, op.OfTerm = is("of-key"), is("of-term")
		if base != nil {
			op.BaseGeneration = base.Generation
		}
		if is("base") {
			op.BaseGeneration = num("base")
		}
		if is("mtime") {
			op.Mtime = new(int64(num("mtime")))
		}
		c.Op = &statepb.Command_Commit{Commit: op}
	case "write":
		c.Op = &statepb.Command_Commit{Commit: &statepb.Commit{Ino: ino(), Posix: true, Change: &statepb.Commit_Write{Write: &statepb.Write{Offset: integer(1), Bytes: bytesAt(2)}}}}
	case "append":
		c.Op = &statepb.Command_Commit{Commit: &statepb.Commit{Ino: ino(), Posix: true, Change: &statepb.Commit_Append{Append: bytesAt(1)}}}
	case "truncate":
		c.Op = &statepb.Command_Commit{Commit: &statepb.Commit{Ino: ino(), Posix: true, Change: &statepb.Commit_Truncate{Truncate: integer(1)}}}
	case "end-term":
		c.Op = newCommand(&statepb.EndTerm{Ino: ino()}).Op
	case "register":
		parent, name := r.splitPath(arg(0))
		op := &statepb.Register{Parent: parent, Name: []byte(name), Perm: 0o644, Id: num("id"), Value: bytesAt(1), Health: uint32(num("health"))}
		if n := r.state.cur.Lookup(parent, name); n != nil {
			op.Ino = n.Ino
		}
		c.Op = newCommand(op).Op
	case "unregister":
		parent, name := r.splitPath(arg(0))
		c.Op = newCommand(&statepb.Unregister{Parent: parent, Name: []byte(name), Id: num("id")}).Op
	case "invalidate":
		c.Op = &statepb.Command_Invalidate{Invalidate: &statepb.Invalidate{Ino: ino()}}
	case "lock":
		start, end := parseSpan(r.t, arg(3))
		c.Op = &statepb.Command_RangeLock{RangeLock: &statepb.RangeLock{Ino: ino(), Owner: integer(1), Write: arg(2) == "w", Start: start, End: end,
			Pid: uint32(integer(1)) + 100, Id: num("wait"), Wait: is("wait"), Ofd: is("ofd"), Uid: uint32(num("uid")), UserLimit: num("userlimit")}}
	case "unlock":
		op := &statepb.RangeUnlock{Ino: ino(), Owner: integer(1), All: arg(2) == "all"}
		if !op.All {
			op.Start, op.End = parseSpan(r.t, arg(2))
		}
		c.Op = &statepb.Command_RangeUnlock{RangeUnlock: op}
	case "held", "waits", "gone":
		c.Op = &statepb.Command_Report{Report: r.parseReport(verb, args, opt)}
	case "confirm":
		op := &statepb.Confirm{Suspicion: 999, Round: num("round"), Stuck: is("stuck"), Wrong: is("wrong"), FreeLinks: num("free")}
		if list := r.state.cur.suspicions; integer(0) < uint64(len(list)) {
			op.Suspicion = list[integer(0)].ID
			if !is("round") {
				op.Round = list[integer(0)].Round
			}
		}
		c.Op = &statepb.Command_Confirm{Confirm: op}
	case "watch": // INO…
		op := &statepb.Watch{}
		for i := range args {
			op.Inos = append(op.Inos, integer(i))
		}
		c.Op = &statepb.Command_Watch{Watch: op}
	case "tell": // EVENT PATH MODE [wanted=MODE] [pid=N] [token=N] [lost=N]
		mode, _ := queue.ParseMode(arg(2))
		wanted, _ := queue.ParseMode(opt["wanted"])
		told := &statepb.Told{
			Event: uint32(integer(0)), Ino: r.resolvePath(arg(1)), Mode: uint32(mode), Wanted: uint32(wanted),
			Pid: uint32(num("pid")), Token: num("token"), Comm: []byte(opt["comm"]),
		}
		c.Op = &statepb.Command_Tell{Tell: &statepb.Tell{Lost: num("lost"), Told: []*statepb.Told{told}}}
	case "persist", "unpersist", "close", "adopt", "revoke", "unkey":
		mode, _ := queue.ParseMode(opt["mode"])
		terms := &statepb.Terms{Time: int64(num("time")) * 1e9, Note: []byte(opt["note"]), Key: num("key")}
		c.Op = newCommand(r.parsePersistence(verb, ino(), uint32(num("id")), mode, terms)).Op
		if op := c.GetRevokeKey(); op != nil {
			op.Force = is("force")
		}
		if op := c.GetPersist(); op != nil {
			if is("time") {
				op.Terms = terms
			}
			op.Holder.Uid, op.Limit, op.UserLimit = uint32(num("uid")), num("limit"), num("userlimit")
		}
	case "update":
		c.Op = newCommand(r.parseUpdate(ino(), args[1:])).Op
	case "rcancel":
		c.Op = &statepb.Command_RangeCancel{RangeCancel: &statepb.RangeCancel{Id: integer(0)}}
	default:
		r.t.Fatalf("line %q: unknown verb", line)
	}
	return c
}

// flagOptions are the options without a value.
var flagOptions = []string{"lock", "key-file", "keeps-file", "of-key", "of-term", "posix", "drop", "noreplace", "create", "replace", "noqueue", "try", "headque", "quecvt", "altpr", "altcw", "expedite", "convert", "ofd", "first", "stuck", "wrong", "nodlckwt", "nodlckblk", "durable", "transient", "absent", "held", "force"}

// parseFlag parses a flag name as printed by queue.Flags.String.
func parseFlag(name string) (f queue.Flags, ok bool) {
	for f = 1; f != 0 && f.String() != name; f <<= 1 {
	}
	return f, f != 0
}
