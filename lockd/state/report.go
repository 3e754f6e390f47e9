package state

import (
	"cmp"
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ReportKind is the kind of a [Report].
type ReportKind uint8

const (
	ReportHeld ReportKind = iota + 1 // a lock
	ReportWait                       // a request for a lock
	// ReportConversion is the kind of report that describes a waiting conversion. The lock being
	// converted has a separate report.
	ReportConversion
	ReportRange // a request for a byte range; Mode is PR or EX
)

// Report describes one lock or one wait of a process. The host sends it once the lock or wait has
// lasted for a short time. A Report is immutable, and is kept small because there is one for every
// lock in the cluster.
type Report struct {
	ReportKey
	*ReportDetails        // never nil
	Since          int64  // time of the grant or of the request: ns since 1970, by the host's clock
	Token          uint64 // fencing token, for a held lock
}

// ReportDetails holds the fields that rarely differ between the locks of one process. To save
// memory, reports with equal details share them.
type ReportDetails struct {
	Process
	*WaitDetails        // never nil; noWaitDetails for a lock
	PID          uint32 // the requesting process, or its thread if the process had exited
	Flags        queue.Flags
	Kind         ReportKind
	Mode         queue.Mode // held or requested
}

// Process describes the process that owns a lock, as of the time when the lock was reported.
type Process struct {
	Tgid uint32 // process ID; 0 if unknown
	UID  uint32
	// Started is the process's start time, in a host-specific unit. It distinguishes processes that
	// have the same Tgid. If Tgid is 0, Started instead holds a substitute ID that the host
	// assigned.
	Started uint64
	Comm    string // the name of the requesting thread
}

// WaitDetails holds the fields of a Report that apply only to waits.
type WaitDetails struct {
	WaitsAt          uint64      // where the request is queued: Ino or one of its ancestors
	AmongConversions bool        // it is in the conversion queue
	Rank             int64       // its sort key in that queue
	HeldLocks        []ReportKey // locks that its process inherited, and the one being converted
	RangeID          uint64      // for a byte range, the ID of the wait
	FirstIndex       uint64      // log index of the wait's first report

	// HeldByParents lists the locks of processes that are blocked in wait(2) until the requester
	// exits. These locks cannot be released while the request waits. They are not the requester's
	// own, so unlike HeldLocks, they can also block the request.
	HeldByParents []ReportKey
}

// noWaitDetails is the empty WaitDetails, shared by all reports of held locks.
var noWaitDetails WaitDetails

// ReportKey identifies a report.
type ReportKey struct {
	Ino     uint64 // the resource
	Session uint64
	ID      uint64 // unique in the session for each grant and each wait
}

func (k ReportKey) compare(x ReportKey) int {
	switch {
	case k.Ino != x.Ino:
		return cmp.Compare(k.Ino, x.Ino)
	case k.Session != x.Session:
		return cmp.Compare(k.Session, x.Session)
	}
	return cmp.Compare(k.ID, x.ID)
}

// IsWait reports whether the report describes a wait.
func (r *Report) IsWait() bool { return r.Kind != ReportHeld }

// indexSteps returns the cost, in steps, of adding the locks in r.HeldLocks and r.HeldByParents to
// the index, or of removing them.
func (r *Report) indexSteps() int { return 4 * stepLookup * (len(r.HeldLocks) + len(r.HeldByParents)) }

// neededMode returns the mode that a wait needs on the resource where it is queued: the requested
// mode on its own resource, or the matching intent on an ancestor.
func (r *Report) neededMode() queue.Mode {
	if r.WaitsAt == r.Ino {
		return r.Mode
	}
	return r.Mode.Intent()
}

// Limits on a report: the length of the thread name in bytes, and the length of each list of locks.
const (
	maxComm        = 64
	maxListedLocks = 4096
)

// parseReport converts a report from its wire format, and returns false if it is invalid.
//
// To save memory, the report of a held lock reuses `near` as its ReportDetails if the contents are
// equal. `near` may be nil.
func parseReport(session uint64, p *statepb.Reported, near *ReportDetails) (*Report, bool) {
	r := &Report{ReportKey: ReportKey{Ino: p.Ino, Session: session, ID: p.Id}, ReportDetails: near, Since: p.Since, Token: p.Token}
	details := ReportDetails{
		Process: Process{Tgid: p.Tgid, UID: p.Uid, Started: p.Started}, WaitDetails: &noWaitDetails,
		Kind: ReportKind(min(p.Kind, 255)), Mode: queue.Mode(min(p.Mode, 255)), Flags: queue.Flags(p.Flags), PID: p.Pid,
	}
	if near != nil && near.Comm == string(p.Comm) {
		details.Comm = near.Comm
	} else {
		details.Comm = string(p.Comm)
	}

	if near == nil || *near != details || r.IsWait() {
		r.ReportDetails = new(details)
	}
	if r.IsWait() {
		r.WaitDetails = &WaitDetails{WaitsAt: p.At, AmongConversions: p.First, Rank: p.Rank, RangeID: p.Range}
		r.HeldLocks, r.HeldByParents = parseKeys(session, p.Holds), parseKeys(session, p.Stalls)
	}

	return r, r.isWellFormed() && p.Flags <= 1<<16-1
}

func (r *Report) isWellFormed() bool {
	isKindValid := r.Kind >= ReportHeld && r.Kind <= ReportRange
	if r.ID == 0 || !isKindValid || !r.Mode.Valid() {
		return false
	}
	return len(r.Comm) <= maxComm && len(r.HeldLocks) <= maxListedLocks && len(r.HeldByParents) <= maxListedLocks
}

func parseKeys(session uint64, list []*statepb.ReportKey) (keys []ReportKey) {
	for _, k := range list {
		keys = append(keys, ReportKey{Ino: k.GetIno(), Session: session, ID: k.GetId()})
	}
	return keys
}

// ToProto returns the report as a host sends it.
func (r *Report) ToProto() *statepb.Reported {
	p := new(statepb.Reported)
	r.fillProto(p, []byte(r.Comm))
	return p
}

// fillProto overwrites p with the report. comm must hold the bytes of r.Comm; passing it in lets
// the caller reuse a buffer.
func (r *Report) fillProto(p *statepb.Reported, comm []byte) {
	*p = statepb.Reported{
		Ino: r.Ino, Id: r.ID, Kind: uint32(r.Kind), Mode: uint32(r.Mode), Flags: uint32(r.Flags), Pid: r.PID, Tgid: r.Tgid,
		Uid: r.UID, Comm: comm, Since: r.Since, Token: r.Token, Started: r.Started,
		At: r.WaitsAt, First: r.AmongConversions, Rank: r.Rank, Range: r.RangeID,
	}
	toProto := func(keys []ReportKey) (list []*statepb.ReportKey) {
		for _, k := range keys {
			list = append(list, &statepb.ReportKey{Ino: k.Ino, Id: k.ID})
		}
		return list
	}
	p.Holds, p.Stalls = toProto(r.HeldLocks), toProto(r.HeldByParents)
}

// Report returns the report with this key, or nil.
func (v *View) Report(k ReportKey) *Report { return v.reports.Get(k) }

// Reports returns the reports of a resource, ordered by session.
func (v *View) Reports(ino uint64) iter.Seq[*Report] {
	return func(yield func(*Report) bool) { v.reports.ScanResource(ino, yield) }
}

// AllReports returns all reports, ordered by resource and session.
func (v *View) AllReports() iter.Seq[*Report] {
	return func(yield func(*Report) bool) { v.reports.Scan(yield) }
}

// applyReport stores and removes reports of a host's locks and waits.
func (s *State) applyReport(op *statepb.Report, done *Change) {
	s.spendSteps(stepChange * (len(op.Gone) + len(op.Set)))
	for _, k := range op.Gone {
		s.dropReport(ReportKey{Ino: k.GetIno(), Session: done.Session, ID: k.GetId()})
	}
	for _, p := range op.Set {
		r, ok := parseReport(done.Session, p, s.reportIndex.lastLockDetails(done.Session, p.Tgid))
		code := OK
		switch {
		case !ok:
			code = Invalid
		case s.cur.Node(r.Ino) == nil:
			code = NotFound
		case s.writableSession(done.Session).Reports >= s.cur.limits.HostLocks+s.cur.limits.Ranges && s.cur.Report(r.ReportKey) == nil:
			code = TooMany
		default:
			s.setReport(r)
		}
		if code != OK {
			done.Code, done.Ino = code, r.Ino
		}
	}
}

// setReport stores a report, replacing any with the same key. The new report may create a wait
// cycle, so setReport also schedules a deadlock search.
func (s *State) setReport(r *Report) {
	old := s.cur.Report(r.ReportKey)
	if old != nil {
		if r.IsWait() {
			r.FirstIndex = old.FirstIndex
		}
		s.dropReport(old.ReportKey)
	}
	if r.IsWait() && r.FirstIndex == 0 {
		r.FirstIndex = s.entryIndex
	}

	s.cur.reports.Set(r)
	s.changedParts |= partReports
	s.writableSession(r.Session).Reports++
	s.sessionIndex.add(r.Session, r.Ino, 1)
	s.reportIndex.add(r)
	s.spendSteps(r.indexSteps())

	if r.IsWait() {
		if r.Kind != ReportRange && (old == nil || old.WaitsAt != r.WaitsAt) {
			s.emit(Change{
				Kind: WaitReported, Session: r.Session, Ino: r.WaitsAt, Wanted: r.neededMode(),
				PID: r.PID, Name: r.Comm, ID: r.ID, IsTryLock: r.Flags&queue.TryFlags != 0,
			})
		}
	}
	s.scheduleSearchesFor(r)
}

// dropReport removes a report, if it exists, and drops the suspicions that include it.
func (s *State) dropReport(k ReportKey) {
	r := s.cur.reports.Delete(k)
	if r == nil {
		return
	}
	s.changedParts |= partReports
	if x := s.writableSession(k.Session); x != nil {
		x.Reports--
	}
	s.sessionIndex.add(k.Session, k.Ino, -1)

	wasFirst := r.IsWait() && r.Kind != ReportRange && s.reportIndex.isFirstWait(r)
	s.reportIndex.remove(r)
	s.spendSteps(r.indexSteps())
	if wasFirst {
		s.scheduleSearchesBehind(r)
	}
	s.dropSuspicionsWith(k)
}

// firstReport returns the lowest-numbered report that a session has sent for a resource, or nil.
func (v *View) firstReport(ino, session uint64) *Report {
	if r := v.reports.Next(ReportKey{Ino: ino, Session: session}); r != nil && r.Session == session {
		return r
	}
	return nil
}

// dropNodeReports discards the reports for a deleted node. If the step budget runs out, the
// remaining reports stay until their hosts withdraw them.
func (s *State) dropNodeReports(ino uint64) {
	first := ReportKey{Ino: ino}
	for r := s.cur.reports.Next(first); r != nil && s.hasSteps(); r = s.cur.reports.Next(first) {
		s.spendSteps(stepChange)
		s.dropReport(r.ReportKey)
	}
}

// Blockers yields the reports of the locks and waits that block the wait w. These are:
//
//   - conflicting locks on or below w.WaitsAt, the resource where w is queued
//   - requests ahead of w in its host's queue
//   - requests for that resource's descendants, if they already hold a conflicting intent on it
//
// It omits byte ranges, and other hosts' requests that are queued at w.WaitsAt. It may miss locks
// in a large directory; see maxScannedBelow.
func (v *View) Blockers(w *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		n := v.Node(w.WaitsAt)
		if w.Kind == ReportRange || w.neededMode() <= queue.NL || n == nil {
			return
		}

		reports := v.locksAndOwnWaits(w)
		if n.Dir && (!queue.Compatible(w.neededMode(), queue.CR) || !queue.Compatible(w.neededMode(), queue.CW)) {
			reports = v.reportsAtAndBelow(w)
		}

		for r := range reports {
			if v.blocksWait(r, w) && !yield(r) {
				return
			}
		}
	}
}

// blocksWait reports whether r, a lock or wait on or below w.WaitsAt, blocks the wait w.
func (v *View) blocksWait(r, w *Report) bool {
	mode := r.Mode
	if r.Ino != w.WaitsAt {
		mode = mode.Intent()
	}
	switch {
	case r.ReportKey == w.ReportKey || r.Kind == ReportRange:
		return false
	case !r.IsWait():
		return mode != queue.None && !queue.Compatible(mode, w.neededMode()) && !isOwnLock(w, r)
	case r.hasBlockingIntent(v, resourceMode{w.WaitsAt, w.neededMode()}):
		return true
	default:
		return isSameQueue(r, w) && w.ID != 0 && r.comparePlace(w) < 0
	}
}

// maxOwnReports limits how many reports Blockers scans to find earlier requests from the same host.
// Without a limit, listing a long queue would take quadratic time. The oldest reports are scanned
// first, because they include the front of the queue.
const maxOwnReports = 1024

// locksAndOwnWaits yields the locks on the resource where w is queued, followed by the waits of w's
// host for that resource. In a long queue, it yields only the oldest waits; see maxOwnReports.
func (v *View) locksAndOwnWaits(w *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		wantsMore := true
		v.reports.ScanLocks(w.WaitsAt, func(r *Report) bool {
			wantsMore = yield(r)
			return wantsMore
		})
		if wantsMore && w.ID != 0 {
			looks := 0
			v.reports.ScanFrom(ReportKey{Ino: w.WaitsAt, Session: w.Session}, func(r *Report) bool {
				looks++
				if r.Session != w.Session || looks > maxOwnReports {
					return false
				}
				return !r.IsWait() || yield(r)
			})
		}
	}
}
