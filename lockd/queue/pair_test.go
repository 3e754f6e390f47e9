package queue

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// pair is a Queue and its reference model. rapid applies the same operations to both.
type pair struct {
	q       Queue[int]
	m       *model
	holders int
	owners  bool // requests may list own entries
}

// TestMain runs more checks than rapid's default of 100, unless the command line sets the number.
func TestMain(m *testing.M) {
	flag.Parse()
	set := map[string]bool{}
	flag.Visit(func(f *flag.Flag) { set[f.Name] = true })
	for name, value := range map[string]string{"rapid.checks": "1500", "rapid.steps": "60"} {
		if !set[name] {
			if err := flag.Set(name, value); err != nil {
				panic(err)
			}
		}
	}
	os.Exit(m.Run())
}

func TestQueueAgainstModel(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		ceiling := rapid.SampledFrom([]Mode{None, PR, PW, EX, EX, EX, EX}).Draw(t, "ceiling")
		p := &pair{
			q: New[int](ceiling), m: newModel(ceiling),
			holders: rapid.SampledFrom([]int{3, 5, 8, 40}).Draw(t, "holders"),
			owners:  rapid.Bool().Draw(t, "owners"),
		}
		p.fill()
		t.Repeat(map[string]func(*rapid.T){
			"":        p.check,
			"request": p.request,
			"try":     p.try,
			"convert": p.convert,
			"promote": p.promote,
			"release": p.release,
			"lower":   p.lower,
			"intent":  p.intent,
			"cancel":  p.cancel,
			"setOwn":  p.setOwn,
			"ceiling": p.ceiling,
			"copy":    p.switchToClone,
		})
	})
}

// fill grants an initial CR lock to all but about ten of the test's holders. In a test with many
// holders, this makes the queue switch from linear search to a map. In a test with few, fill does
// nothing.
func (p *pair) fill() {
	for h := 1; h < p.holders-10; h++ {
		a := modelRequest{Request: Request[int]{Holder: h, Mode: CR, Flags: NoQueue}}
		p.m.request(a)
		p.q.TryGrant(a.Request)
	}
}

func (p *pair) holder(t *rapid.T) int { return rapid.IntRange(1, p.holders).Draw(t, "holder") }

func (p *pair) mode(t *rapid.T) Mode {
	if p.holders > 10 && rapid.IntRange(0, 9).Draw(t, "weak") > 0 {
		return rapid.SampledFrom([]Mode{NL, CR, CR, CW}).Draw(t, "mode")
	}
	return rapid.SampledFrom([]Mode{NL, CR, CW, PR, PW, EX, EX}).Draw(t, "mode")
}

// drawRequest draws a request for holder h, which must not be waiting. Holders 1 to 3 share an
// owner, as do 4 to 6, and so on.
func (p *pair) drawRequest(t *rapid.T, h int) modelRequest {
	a := modelRequest{Request: Request[int]{Holder: h, Mode: p.mode(t)}}
	if rapid.IntRange(0, 2).Draw(t, "plain") > 0 {
		for f := NoQueue; f <= AltCW; f <<= 1 {
			if rapid.IntRange(0, 5).Draw(t, f.String()) == 0 {
				a.Flags |= f
			}
		}
	}
	if (a.Mode == CR || a.Mode == CW) && p.m.granted[h] == None {
		a.Intent = rapid.Bool().Draw(t, "shared")
	}
	if p.owners && rapid.Bool().Draw(t, "own") {
		a.OwnEntries, a.OwnIntents = p.own(t, h)
	}
	return a
}

func (p *pair) own(t *rapid.T, h int) (own []int, shared [2]uint32) {
	for o := 1; o <= p.holders; o++ {
		if o != h && (o-1)/3 == (h-1)/3 && rapid.Bool().Draw(t, "owns") {
			own = append(own, o)
		}
	}
	for i := range shared {
		shared[i] = rapid.SampledFrom([]uint32{0, 0, 0, 1, 2}).Draw(t, "intents")
	}
	return own, shared
}

func (p *pair) waiting(h int) bool {
	_, waits := p.m.waits(h)
	return waits
}

func (p *pair) request(t *rapid.T) {
	h := p.holder(t)
	if p.waiting(h) {
		t.Skip("waits")
	}
	a := p.drawRequest(t, h)
	p.blockersOf(t, a)
	wantOut, wantMode := p.m.request(a)
	out, mode := p.q.Request(a.Request)
	if out != wantOut || mode != wantMode {
		t.Fatalf("request %+v: %v %v, want %v %v", a, out, mode, wantOut, wantMode)
	}
}

func (p *pair) try(t *rapid.T) {
	h := p.holder(t)
	if p.waiting(h) {
		t.Skip("waits")
	}
	a := p.drawRequest(t, h)
	a.Flags |= NoQueue
	out, want := p.m.request(a)
	mode, ok := p.q.TryGrant(a.Request)
	if ok != (out == Granted) || mode != want {
		t.Fatalf("try %+v: %v %v, want %v %v", a, mode, ok, want, out)
	}
}

func (p *pair) convert(t *rapid.T) {
	h := p.holder(t)
	if p.waiting(h) || p.m.granted[h] == None {
		t.Skip("nothing to convert")
	}
	a := p.drawRequest(t, h)
	a.convert = true
	p.blockersOf(t, a)
	wantOut, wantMode := p.m.request(a)
	out, mode, grants := p.q.Convert(a.Request)
	if out != wantOut || mode != wantMode {
		t.Fatalf("convert %+v: %v %v, want %v %v", a, out, mode, wantOut, wantMode)
	}
	p.compareGrants(t, grants)
}

func (p *pair) promote(t *rapid.T) {
	h := p.holder(t)
	want := p.m.promote(h)
	grants, isMoved := p.q.Promote(h)
	if isMoved != want {
		t.Fatalf("promote %d: moved %v, want %v", h, isMoved, want)
	}
	p.compareGrants(t, grants)
}

// blockersOf checks Queue.BlockersOf against the model for a request that has not been made yet.
func (p *pair) blockersOf(t *rapid.T, a modelRequest) {
	got := names(p.q.BlockersOf(a.Request, a.convert))
	if p.m.grantableMode(a) != None {
		if len(got) > 0 {
			t.Fatalf("%+v can be granted, but %v blocks it", a, got)
		}
		return
	}
	ahead := p.m.waiters()
	switch head := a.Flags&HeadQue != 0; {
	case p.m.countsAsConversion(a) && head:
		ahead = nil
	case p.m.countsAsConversion(a) || head:
		ahead = p.m.conv
	}
	if want := p.m.blockers(a, ahead); !maps.Equal(got, want) {
		t.Fatalf("blockers of %+v: %v, want %v", a, got, want)
	}
}

func (p *pair) release(t *rapid.T) {
	h := p.holder(t)
	delete(p.m.granted, h)
	p.m.remove(h)
	p.compareGrants(t, p.q.Release(h))
}

func (p *pair) lower(t *rapid.T) {
	h := p.holder(t)
	to := None
	if rapid.Bool().Draw(t, "some") {
		to = p.mode(t)
	}
	had, ok := p.m.granted[h]
	if ok && !naiveCovers(had, to) {
		t.Skip("not lower")
	}
	if ok && to == None {
		delete(p.m.granted, h)
	} else if ok {
		p.m.granted[h] = to
	}
	p.compareGrants(t, p.q.Lower(h, to))
}

func (p *pair) intent(t *rapid.T) {
	mode := rapid.SampledFrom([]Mode{CR, CW}).Draw(t, "mode")
	if p.m.intents[mode] == 0 {
		t.Skip("no intent")
	}
	if rapid.IntRange(0, 3).Draw(t, "reuse") == 0 {
		p.m.intents[mode]++
		p.q.AddIntent(mode)
		return
	}
	p.m.intents[mode]--
	p.compareGrants(t, p.q.ReleaseIntent(mode))
}

func (p *pair) cancel(t *rapid.T) {
	h := p.holder(t)
	want := p.m.remove(h)
	grants, was := p.q.Cancel(h)
	if was != want {
		t.Fatalf("cancel %d: %v, want %v", h, was, want)
	}
	p.compareGrants(t, grants)
}

func (p *pair) setOwn(t *rapid.T) {
	h := p.holder(t)
	if !p.owners {
		t.Skip("no owners")
	}
	own, shared := p.own(t, h)
	for _, list := range [][]modelRequest{p.m.conv, p.m.wait} {
		for i := range list {
			if list[i].Holder == h {
				list[i].OwnEntries, list[i].OwnIntents = own, shared
			}
		}
	}
	p.compareGrants(t, p.q.SetOwn(Request[int]{Holder: h, OwnEntries: own, OwnIntents: shared}))
}

func (p *pair) ceiling(t *rapid.T) {
	p.m.ceiling = rapid.SampledFrom([]Mode{None, NL, CR, CW, PR, PW, EX, EX, EX}).Draw(t, "ceiling")
	p.m.yieldsTo = rapid.SampledFrom([]Mode{None, None, None, CR, CW, PR, PW, EX}).Draw(t, "yields to")
	p.q.YieldTo(p.m.yieldsTo)
	p.compareGrants(t, p.q.SetCeiling(p.m.ceiling))
}

// switchToClone replaces the queue under test with a clone. It also empties the original. If the
// two wrongly share memory, this corrupts the clone and a later check fails.
func (p *pair) switchToClone(t *rapid.T) {
	c := p.q.Clone()
	p.q.SetCeiling(EX)
	for h := range p.holders + 1 {
		p.q.Release(h)
	}
	for _, mode := range []Mode{CR, CW} {
		for range p.q.IntentCount(mode) {
			p.q.ReleaseIntent(mode)
		}
	}
	if !p.q.Empty() || p.q.GroupMode() != None || p.q.Check() != nil {
		t.Fatalf("queue after releasing everything = %+v, want it empty and valid", p.q)
	}
	p.q = c
}

// compareGrants lets the model grant its waiters, and checks that the queue made the same grants.
func (p *pair) compareGrants(t *rapid.T, grants []Grant[int]) {
	p.sameGrants(t, grants, p.m.grantWaiters())
}

func (p *pair) sameGrants(t *rapid.T, grants, want []Grant[int]) {
	if !slices.Equal(grants, want) {
		t.Fatalf("granted %+v, want %+v", grants, want)
	}
}

func names(seq func(func(Blocker[int]) bool)) map[string]bool {
	set := map[string]bool{}
	for b := range seq {
		switch {
		case b.Ceiling:
			set["ceiling"] = true
		case b.Intent:
			set[fmt.Sprint("intents ", b.Mode, b.Count)] = true
		case b.Waiting:
			set[fmt.Sprint("ahead ", b.Holder, b.Mode)] = true
		default:
			set[fmt.Sprint("held ", b.Holder, b.Mode)] = true
		}
	}
	return set
}

// check compares the results of all the queue's accessors with the model.
func (p *pair) check(t *rapid.T) {
	q, m := &p.q, p.m
	if err := q.Check(); err != nil {
		t.Fatal(err)
	}
	if left := m.grantWaiters(); left != nil {
		t.Fatalf("grantable requests were left waiting: %+v", left)
	}
	if !p.owners {
		m.checkCompatible(t)
	}
	inUse := None
	for h := 0; h <= p.holders; h++ {
		a, _ := m.waits(h)
		if q.GrantedMode(h) != m.granted[h] || q.WantedMode(h) != a.Mode {
			t.Fatalf("%d has %v and waits for %v, want %v and %v", h, q.GrantedMode(h), q.WantedMode(h), m.granted[h], a.Mode)
		}
		inUse = naiveJoin(inUse, m.granted[h])
	}
	for _, mode := range []Mode{CR, CW} {
		if q.IntentCount(mode) != m.intents[mode] {
			t.Fatalf("%d intents %v, want %d", q.IntentCount(mode), mode, m.intents[mode])
		}
		if m.intents[mode] > 0 {
			inUse = naiveJoin(inUse, mode)
		}
	}
	if q.GroupMode() != inUse || q.HolderCount() != len(m.granted) || q.Empty() != (inUse == None && len(m.waiters()) == 0) {
		t.Fatalf("in use %v by %d, want %v by %d", q.GroupMode(), q.HolderCount(), inUse, len(m.granted))
	}
	p.checkLine(t)
	p.checkAll(t)
}

func (p *pair) checkLine(t *rapid.T) {
	line := p.m.waiters()
	i := 0
	for e := range p.q.WaitingEntries() {
		a := line[i]
		if e.Holder != a.Holder || e.Wanted != a.Mode || e.Flags != a.Flags || e.Place != i+1 ||
			e.Convert != (i < len(p.m.conv)) || e.ReplacesMode != a.convert || e.Intent != a.Intent || e.Mode != p.m.granted[a.Holder] {
			t.Fatalf("place %d: %+v, want %+v", i, e, a)
		}
		if got, want := names(p.q.Blockers(a.Holder)), p.m.blockers(a, line[:i]); !maps.Equal(got, want) {
			t.Fatalf("blockers of %+v: %v, want %v", a, got, want)
		}
		i++
	}
	if i != len(line) || p.q.WaiterCount() != i {
		t.Fatalf("%d waiters, want %d", i, len(line))
	}
	if e, ok := p.q.Head(); ok != (i > 0) || (ok && e.Holder != line[0].Holder) {
		t.Fatalf("Head() = %+v, %v; want the first of %+v", e, ok, line)
	}
}

func (p *pair) checkAll(t *rapid.T) {
	seen := map[int]bool{}
	for e := range p.q.All() {
		a, _ := p.m.waits(e.Holder)
		if seen[e.Holder] || e.Mode != p.m.granted[e.Holder] || e.Wanted != a.Mode {
			t.Fatalf("All() yielded %+v, which is a duplicate or differs from the model", e)
		}
		seen[e.Holder] = true
		var blocked, first []int
		var modes modeSet
		for _, a := range p.m.waiters() {
			if g, ok := p.m.granted[e.Holder]; ok && a.Holder != e.Holder &&
				!slices.Contains(a.OwnEntries, e.Holder) && !naiveCompatible(g, p.m.resultingMode(a, a.Mode)) {
				blocked = append(blocked, a.Holder)
				if modes&a.Mode.bit() == 0 && !naiveCompatible(g, a.Mode) {
					first, modes = append(first, a.Holder), modes|a.Mode.bit()
				}
			}
		}
		if got := p.q.FirstBlockedBy(e.Holder); !slices.Equal(got, first) {
			t.Fatalf("first in each mode blocked by %d: %v, want %v", e.Holder, got, first)
		}
		if got := slices.Collect(p.q.BlockedBy(e.Holder)); !slices.Equal(got, blocked) {
			t.Fatalf("blocked by %d: %v, want %v", e.Holder, got, blocked)
		}
	}
	for _, a := range p.m.waiters() {
		if !seen[a.Holder] {
			t.Fatalf("All() omitted holder %d", a.Holder)
		}
	}
	for h := range p.m.granted {
		if !seen[h] {
			t.Fatalf("All() omitted holder %d", h)
		}
	}
}

// TestRequestCopiesOwn checks that the queue copies Request.OwnEntries, so that the caller may
// reuse the slice once Request or SetOwn has returned.
func TestRequestCopiesOwn(t *testing.T) {
	q := New[int](EX)
	for h := 1; h <= 3; h++ {
		q.Request(Request[int]{Holder: h, Mode: PR})
	}
	own := []int{1, 2}
	q.Request(Request[int]{Holder: 4, Mode: EX, OwnEntries: own})
	own[0] = 3
	if e, _ := q.Head(); !slices.Equal(e.OwnEntries, []int{1, 2}) {
		t.Fatalf("OwnEntries after the caller modified its slice = %v, want [1 2]", e.OwnEntries)
	}
	own[0] = 1
	q.SetOwn(Request[int]{Holder: 4, OwnEntries: own})
	own[0] = 3
	if grants := q.Release(3); len(grants) != 1 {
		t.Fatalf("grants after releasing the only blocker = %v, want exactly one", grants)
	}
}
