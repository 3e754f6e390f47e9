package state

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file converts reports, suspicions and deadlock records to and from the records of a
// snapshot.

// yieldReportRecords yields the records of reports, suspicions, deadlocks and deferred searches,
// until yield returns false.
func (v *View) yieldReportRecords(buffer *recordBuffer, yield func(*statepb.Record) bool) (wantsMore bool) {
	wantsMore = true
	v.reports.Scan(func(r *Report) bool {
		wantsMore = yield(buffer.reportRecord(r))
		return wantsMore
	})
	for _, x := range v.suspicions {
		wantsMore = wantsMore && yield(&statepb.Record{Record: &statepb.Record_Suspicion{Suspicion: x.toProto()}})
	}
	for _, c := range v.deadlocks {
		wantsMore = wantsMore && yield(&statepb.Record{Record: &statepb.Record_Deadlock{Deadlock: c.toProto()}})
	}
	for _, k := range v.deferredSearches {
		x := &statepb.SavedUnsearched{Session: k.Session, Ino: k.Ino, Id: k.ID}
		wantsMore = wantsMore && yield(&statepb.Record{Record: &statepb.Record_Unsearched{Unsearched: x}})
	}
	return wantsMore
}

func reportToProto(r *Report) *statepb.SavedReport {
	return &statepb.SavedReport{Session: r.Session, Born: r.FirstIndex, Report: r.ToProto()}
}

func (x *Suspicion) toProto() *statepb.SavedSuspicion {
	p := &statepb.SavedSuspicion{Id: x.ID, Round: x.Round}
	for i := range x.Links {
		l := &x.Links[i]
		p.Links = append(p.Links, &statepb.SavedLink{
			Session: l.Wait.Session, Ino: l.Wait.Ino, Id: l.Wait.ID,
			By: uint32(l.Cause), BySession: l.Blocker.Session, ByIno: l.Blocker.Ino, ById: l.Blocker.ID, ByPid: l.BlockerPID,
		})
	}
	for _, a := range x.Replies {
		p.Answers = append(p.Answers, &statepb.SavedAnswer{Session: a.Session, Stuck: a.Stuck, Wrong: a.Wrong, FreeLinks: a.ReleasableLinks})
	}
	return p
}

func (c *DeadlockRecord) toProto() *statepb.SavedDeadlock {
	p := &statepb.SavedDeadlock{Id: c.ID, Index: c.Index, Time: c.Time, LeftOut: uint32(c.OmittedCount)}
	for i := range c.Members {
		x := &c.Members[i]
		p.Parties = append(p.Parties, &statepb.SavedParty{
			Wait: reportToProto(x.Wait), Host: x.Host, By: uint32(x.Cause), Blocker: reportToProto(x.Blocker), ByHost: x.BlockerHost,
		})
	}
	return p
}

// checkSavedFields returns an error if a saved report, or a message nested in it, has unknown
// fields.
func checkSavedFields(list ...*statepb.SavedReport) error {
	for _, p := range list {
		if err := checkFields(p); err != nil {
			return err
		}
		if err := checkReportFields([]*statepb.Reported{p.GetReport()}); err != nil {
			return err
		}
	}
	return nil
}

// reportFromProto decodes a report that reportToProto wrote. It skips the usual validation, because
// a snapshot can contain incomplete reports. For example, a deadlock record uses one to describe
// the holder of a byte range.
func reportFromProto(p *statepb.SavedReport) (*Report, error) {
	if p.GetReport() == nil {
		return nil, fmt.Errorf("%w: an empty report", ErrCorrupt)
	}
	r, _ := parseReport(p.Session, p.Report, nil)
	if r.IsWait() {
		r.FirstIndex = p.Born
	}
	if !proto.Equal(r.ToProto(), p.Report) || r.FirstIndex != p.Born {
		return nil, fmt.Errorf("%w: report %d of session %d", ErrCorrupt, r.ID, r.Session)
	}
	return r, nil
}

// loadedReports is the state that loadReport keeps while a snapshot is being read. It is used to
// check the order of the reports, and to deduplicate their ReportDetails.
type loadedReports struct {
	last    *Report // nil before the first one
	details map[ReportDetails]*ReportDetails
}

// loadReport adds a report from a snapshot. To save memory, it reuses an earlier report's
// ReportDetails if the contents are the same.
func (v *View) loadReport(p *statepb.SavedReport, loaded *loadedReports) error {
	if err := checkSavedFields(p); err != nil {
		return err
	}
	r, err := reportFromProto(p)
	if err != nil {
		return err
	}
	if loaded.last != nil && loaded.last.compare(r.ReportKey) >= 0 {
		return fmt.Errorf("%w: reports out of order", ErrCorrupt)
	}

	if same := loaded.details[*r.ReportDetails]; same != nil {
		r.ReportDetails = same
	} else {
		loaded.details[*r.ReportDetails] = r.ReportDetails
	}

	v.reports.Set(r)
	loaded.last = r
	if x := v.findSession(r.Session); x != nil {
		x.Reports++
	}
	return nil
}

func (v *View) loadSuspicion(p *statepb.SavedSuspicion) error {
	if err := checkAllFields(p.Links); err != nil {
		return err
	}
	if err := checkAllFields(p.Answers); err != nil {
		return err
	}
	x := &Suspicion{ID: p.Id, Round: p.Round}
	for _, l := range p.Links {
		x.Links = append(x.Links, CycleLink{
			Wait:  ReportKey{Ino: l.Ino, Session: l.Session, ID: l.Id},
			Cause: Cause(min(l.By, 255)), Blocker: ReportKey{Ino: l.ByIno, Session: l.BySession, ID: l.ById}, BlockerPID: l.ByPid,
		})
	}
	for _, a := range p.Answers {
		x.Replies = append(x.Replies, SuspicionReply{Session: a.Session, Stuck: a.Stuck, Wrong: a.Wrong, ReleasableLinks: a.FreeLinks})
	}
	v.suspicions = append(v.suspicions, x)
	return nil
}

func (v *View) loadDeadlock(p *statepb.SavedDeadlock) error {
	c := &DeadlockRecord{ID: p.Id, Index: p.Index, Time: p.Time, OmittedCount: int(p.LeftOut)}
	for _, x := range p.Parties {
		if err := checkFields(x); err != nil {
			return err
		}
		if err := checkSavedFields(x.Wait, x.Blocker); err != nil {
			return err
		}
		wait, err := reportFromProto(x.Wait)
		if err != nil {
			return err
		}
		key, err := reportFromProto(x.Blocker)
		if err != nil {
			return err
		}
		c.Members = append(c.Members, DeadlockMember{Wait: wait, Host: x.Host, Cause: Cause(min(x.By, 255)), Blocker: key, BlockerHost: x.ByHost})
	}
	v.deadlocks = append(v.deadlocks, c)
	return nil
}
