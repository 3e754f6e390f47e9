package queue

import (
	"fmt"
	"slices"

	"pgregory.net/rapid"
)

// model is a naive reference implementation of Queue. It uses lists instead of counts, derives its
// tables from the definition of the modes, and after each step scans all waiters for the first
// grantable one.
type model struct {
	ceiling  Mode
	yieldsTo Mode
	granted  map[int]Mode
	intents  map[Mode]int
	conv     []modelRequest
	wait     []modelRequest
}

// modelRequest is a waiting request.
type modelRequest struct {
	Request[int]
	convert bool // from Convert: the grant replaces the held mode instead of joining it
}

func newModel(ceiling Mode) *model {
	return &model{ceiling: ceiling, granted: map[int]Mode{}, intents: map[Mode]int{}}
}

func (m *model) waiters() []modelRequest { return slices.Concat(m.conv, m.wait) }

func (m *model) waits(h int) (modelRequest, bool) {
	for _, a := range m.waiters() {
		if a.Holder == h {
			return a, true
		}
	}
	return modelRequest{}, false
}

// resultingMode returns the mode that the holder would have if the request were granted in the
// given mode.
func (m *model) resultingMode(a modelRequest, mode Mode) Mode {
	if a.convert || a.Intent {
		return mode
	}
	return naiveJoin(m.granted[a.Holder], mode)
}

// foreignIntents returns the number of granted intents in the given mode that do not belong to the
// request's owner.
func (m *model) foreignIntents(a modelRequest, mode Mode) int {
	return max(0, m.intents[mode]-int(a.OwnIntents[mode-CR]))
}

func (m *model) isAboveCeiling(a modelRequest, mode Mode) bool {
	isNew := !m.countsAsConversion(a)
	if _, waits := m.waits(a.Holder); waits {
		isNew = slices.ContainsFunc(m.wait, func(b modelRequest) bool { return b.Holder == a.Holder })
	}
	mustYield := isNew && len(m.waiters()) > 0 && m.yieldsTo != None && !naiveCompatible(m.yieldsTo, mode)
	return mustYield || !naiveCovers(m.ceiling, mode)
}

// isPermitted reports whether the queue's limit on modes (see [Queue.Ceiling]) and all granted
// locks allow the request to be granted in the given mode.
func (m *model) isPermitted(a modelRequest, mode Mode) bool {
	if m.isAboveCeiling(a, mode) {
		return false
	}
	for h, g := range m.granted {
		if h != a.Holder && !slices.Contains(a.OwnEntries, h) && !naiveCompatible(g, mode) {
			return false
		}
	}
	for _, i := range []Mode{CR, CW} {
		if m.foreignIntents(a, i) > 0 && !naiveCompatible(i, mode) {
			return false
		}
	}
	return true
}

// acceptableModes returns the modes that would satisfy the request, in order of preference.
func (m *model) acceptableModes(a modelRequest) []Mode {
	modes := []Mode{m.resultingMode(a, a.Mode)}
	for _, alt := range []struct {
		flag Flags
		mode Mode
	}{{AltPR, PR}, {AltCW, CW}} {
		r := m.resultingMode(a, alt.mode)
		if a.Flags&alt.flag != 0 && a.Mode != alt.mode && !a.Intent && naiveCovers(r, m.granted[a.Holder]) {
			modes = append(modes, r)
		}
	}
	return modes
}

// grantableBehind returns the mode in which a request can be granted, given the requests that are
// ahead of it, or None if it must wait.
func (m *model) grantableBehind(a modelRequest, ahead []modelRequest) Mode {
	for _, b := range ahead {
		if a.Mode != NL && !slices.Contains(a.OwnEntries, b.Holder) {
			return None
		}
	}
	for _, mode := range m.acceptableModes(a) {
		if m.isPermitted(a, mode) {
			return mode
		}
	}
	return None
}

func (m *model) grant(a modelRequest, mode Mode) Grant[int] {
	if a.Intent {
		m.intents[mode]++
		return Grant[int]{Holder: a.Holder, Mode: mode, Intent: true}
	}
	_, had := m.granted[a.Holder]
	m.granted[a.Holder] = mode
	return Grant[int]{Holder: a.Holder, Mode: mode, Converted: had}
}

func (m *model) remove(h int) bool {
	is := func(a modelRequest) bool { return a.Holder == h }
	n := len(m.conv) + len(m.wait)
	m.conv, m.wait = slices.DeleteFunc(m.conv, is), slices.DeleteFunc(m.wait, is)
	return len(m.conv)+len(m.wait) < n
}

// grantWaiters repeatedly grants the first grantable request until none is left.
func (m *model) grantWaiters() (grants []Grant[int]) {
	for again := true; again; {
		again = false
		for i, a := range m.waiters() {
			if mode := m.grantableBehind(a, m.waiters()[:i]); mode != None {
				m.remove(a.Holder)
				grants = append(grants, m.grant(a, mode))
				again = true
				break
			}
		}
	}
	return grants
}

// countsAsConversion reports whether the request follows the rules for conversions.
func (m *model) countsAsConversion(a modelRequest) bool {
	own := a.OwnIntents[0]+a.OwnIntents[1] > 0
	for _, h := range a.OwnEntries {
		own = own || m.granted[h] >= CR
	}
	return a.convert || own
}

// enqueue adds a request to the conversion queue if conv is set, and otherwise to the wait queue.
func (m *model) enqueue(a modelRequest, conv bool) {
	if len(m.waiters()) == 0 {
		m.yieldsTo = None
	}
	list := &m.wait
	if conv {
		list = &m.conv
	}
	if a.Flags&HeadQue != 0 {
		*list = slices.Insert(*list, 0, a)
	} else {
		*list = append(*list, a)
	}
}

// promote models Queue.Promote for the waiting conversion of holder h. If h's lock blocks an
// earlier conversion, promote moves h's conversion to the head of the queue. It does not do so if
// the earlier requester's locks also block h.
func (m *model) promote(h int) bool {
	i := slices.IndexFunc(m.conv, func(a modelRequest) bool { return a.Holder == h })
	j := slices.IndexFunc(m.conv, func(a modelRequest) bool { return !naiveCompatible(a.Mode, m.granted[h]) })
	if j < 0 || j >= i || !m.conv[i].convert {
		return false
	}
	a, ahead := m.conv[i], m.conv[j]
	blocks := func(h int) bool { return m.granted[h] != None && !naiveCompatible(m.granted[h], a.Mode) }
	isBlocked := (ahead.convert && blocks(ahead.Holder)) || slices.ContainsFunc(ahead.OwnEntries, blocks) ||
		(ahead.OwnIntents[0] > 0 && !naiveCompatible(CR, a.Mode)) || (ahead.OwnIntents[1] > 0 && !naiveCompatible(CW, a.Mode))
	if isBlocked || slices.Contains(ahead.OwnEntries, h) || !m.blocksAllModes(ahead, m.granted[h]) {
		return false
	}
	m.remove(h)
	a.Flags |= HeadQue
	m.enqueue(a, true)
	return true
}

func (m *model) grantableMode(a modelRequest) Mode {
	had := m.granted[a.Holder]
	if r := m.resultingMode(a, a.Mode); !a.Intent && had != None && naiveCovers(had, r) {
		return r
	}
	var ahead []modelRequest
	switch head := a.Flags&HeadQue != 0; {
	case m.countsAsConversion(a) && a.Flags&QueCvt != 0 && !head:
		ahead = m.conv
	case m.countsAsConversion(a):
	case head:
		ahead = m.conv
	default:
		ahead = m.waiters()
	}
	return m.grantableBehind(a, ahead)
}

func (m *model) request(a modelRequest) (Outcome, Mode) {
	if mode := m.grantableMode(a); mode != None {
		m.grant(a, mode)
		return Granted, mode
	}
	if a.Flags&NoQueue != 0 {
		return Refused, None
	}
	m.enqueue(a, m.countsAsConversion(a))
	return Waiting, None
}

// blockers returns the reasons why a request has to wait in the model. They use the same format
// that pair_test.go uses for the real queue, so that the two can be compared.
func (m *model) blockers(a modelRequest, ahead []modelRequest) map[string]bool {
	set := map[string]bool{}
	mode := m.resultingMode(a, a.Mode)
	if m.isAboveCeiling(a, mode) {
		set["ceiling"] = true
	}
	for h, g := range m.granted {
		if h != a.Holder && !slices.Contains(a.OwnEntries, h) && !naiveCompatible(g, mode) {
			set[fmt.Sprint("held ", h, g)] = true
		}
	}
	for _, i := range []Mode{CR, CW} {
		if n := m.foreignIntents(a, i); n > 0 && !naiveCompatible(i, mode) {
			set[fmt.Sprint("intents ", i, n)] = true
		}
	}
	for _, b := range ahead {
		if a.Mode != NL && !slices.Contains(a.OwnEntries, b.Holder) {
			set[fmt.Sprint("ahead ", b.Holder, b.Mode)] = true
		}
	}
	return set
}

// blocksAllModes reports whether a granted lock in mode g conflicts with every mode that the
// request would accept.
func (m *model) blocksAllModes(a modelRequest, g Mode) bool {
	for _, mode := range m.acceptableModes(a) {
		if naiveCompatible(g, mode) {
			return false
		}
	}
	return true
}

// checkCompatible checks that no two granted locks exclude each other.
func (m *model) checkCompatible(t *rapid.T) {
	for h, a := range m.granted {
		for g, b := range m.granted {
			if g < h && !naiveCompatible(a, b) {
				t.Fatalf("%d has %v and %d has %v", h, a, g, b)
			}
		}
		for i, n := range m.intents {
			if n > 0 && !naiveCompatible(a, i) {
				t.Fatalf("%d has %v and there are intents %v", h, a, i)
			}
		}
	}
}
