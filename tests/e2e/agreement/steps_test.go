package agreement

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A step is one thing that an actor does. The drivers get it as a line of JSON.
type step struct {
	Actor int      `json:"actor,omitempty"`
	Op    string   `json:"op"`
	Name  string   `json:"name,omitempty"` // a key, or the actor's innermost lock with this name
	Keys  []string `json:"keys,omitempty"`
	Mode  string   `json:"mode,omitempty"`
	Value string   `json:"value,omitempty"`
	Slot  int      `json:"slot,omitempty"` // filled in by the player

	Try     bool `json:"try,omitempty"`
	Timeout int  `json:"timeout,omitempty"` // in ms
	// CancelAfter cancels the call after this many µs, wherever it is by then. If it has succeeded,
	// the actor leaves the block, or converts back.
	CancelAfter int `json:"cancelAfter,omitempty"`

	TTL int `json:"ttl,omitempty"` // in ms; of a request or a renewal
	// Extend is the TTL, in ms, with which the actor renews its locks as soon as it has them.
	Extend int `json:"extend,omitempty"`

	Shorthand  bool `json:"shorthand,omitempty"`  // ask for PR with `shared`, and for EX with no option
	Detect     bool `json:"detect,omitempty"`     // detect_deadlocks
	Invalidate bool `json:"invalidate,omitempty"` // invalidate_on_error=True
	KeepValid  bool `json:"keepValid,omitempty"`  // invalidate_on_error=False
	Explicit   bool `json:"explicit,omitempty"`   // inherit=False
	Through    int  `json:"through,omitempty"`    // the actor whose latest explicit lock takes the keys

	// Closes takes a key for `await using` or try-with-resources, which cannot see an error.
	Closes bool `json:"closes,omitempty"`
	// OmitsContext makes a request in Go without the ctx of the callback around it.
	OmitsContext bool `json:"omitsContext,omitempty"`

	// These are for the command "open".
	Directory   string `json:"directory,omitempty"` // empty for the stand-ins
	Actors      []int  `json:"actors,omitempty"`
	KeepValues  bool   `json:"keepValues,omitempty"`
	LocksParent bool   `json:"locksParent,omitempty"`
	SlotCount   int    `json:"slotCount,omitempty"`
}

func (s step) String() string {
	text, _ := json.Marshal(s) // it has only plain fields
	plain := strings.NewReplacer(`"actor":`, "actor ", `"op":`, "", `"name":`, "", `"mode":`, "", ":true", "", `"`, "", ",", " ")
	return plain.Replace(strings.Trim(string(text), "{}"))
}

func (s step) mode() queue.Mode {
	if mode, isValid := queue.ParseMode(s.Mode); isValid {
		return mode
	}
	return queue.EX
}

// givesUp reports whether a call that waits ends within its own step.
func (s step) givesUp() bool { return s.timesOut() || s.CancelAfter > 0 }

func (s step) timesOut() bool { return s.Timeout == shortTimeout }

type stepKind struct {
	op      string
	percent int // of the scenarios that use it
	weight  int // within those
	// suits reports whether an actor can take such a step.
	suits func(*actor) bool
	// draw fills in the arguments, if there are any.
	draw func(*generator, *step)
	// apply predicts the step. It returns false if the step makes no sense in this state.
	apply func(*model, *actor, step) bool
}

var stepKinds = []stepKind{
	{op: "lock", percent: 100, weight: 10, suits: (*actor).canNest, draw: drawLock, apply: (*model).lockKey},
	{op: "lockAll", percent: 40, weight: 5, suits: (*actor).canNest, draw: drawLockAll, apply: (*model).lockAll},
	{op: "lockDirectory", percent: 40, weight: 6, suits: (*actor).canNest, draw: drawLockDirectory, apply: (*model).lockDirectory},
	{op: "lockSlot", percent: 20, weight: 20, suits: (*actor).canNest, draw: drawRequestOptions, apply: (*model).lockSlot},
	{op: "lead", percent: 35, weight: 12, suits: (*actor).canNest, draw: drawCampaign, apply: (*model).lockKey},
	{op: "resign", percent: 60, weight: 6, suits: (*actor).isLeading, draw: drawResignation, apply: (*model).resign},
	{op: "convert", percent: 60, weight: 14, suits: (*actor).isInBlock, draw: drawConversion, apply: (*model).convert},
	{op: "set", percent: 70, weight: 8, suits: (*actor).isInBlock, draw: drawValue, apply: (*model).setValue},
	{op: "renew", percent: 60, weight: 7, suits: (*actor).isInBlock, draw: drawRenewal, apply: (*model).renew},
	{op: "leave", percent: 100, weight: 8, suits: (*actor).isInBlock, apply: (*model).leaveBlock},
	{op: "fail", percent: 60, weight: 5, suits: (*actor).isInBlock, apply: (*model).leaveBlock},
	{op: "cancel", percent: 100, weight: 2, suits: (*actor).isWaiting, apply: (*model).cancel},
	{op: "abort", percent: 40, weight: 3, suits: (*actor).isInBlock, apply: (*model).abort},
	{op: "revoke", percent: 35, weight: 3, suits: (*actor).isIdle, draw: drawRevocation, apply: (*model).revoke},
	{op: "watch", percent: 30, weight: 4, suits: (*actor).isIdle, draw: drawKey, apply: (*model).follow},
	{op: "observe", percent: 30, weight: 4, suits: (*actor).isIdle, draw: drawKey, apply: (*model).follow},
	{op: "watchAll", percent: 25, weight: 4, suits: (*actor).isIdle, draw: drawDirectory, apply: (*model).follow},
	{op: "observeAll", percent: 25, weight: 4, suits: (*actor).isIdle, draw: drawDirectory, apply: (*model).follow},
	{op: "unfollow", percent: 60, weight: 2, suits: (*actor).isIdle, apply: (*model).unfollow},
	{op: "linger", percent: 10, weight: 2, suits: (*actor).isWaiting, apply: (*model).linger},
}

// apply predicts a step. If it returns false, the step is rejected, and the model is unusable.
func (m *model) apply(s step) bool {
	kind := stepKinds[slices.IndexFunc(stepKinds, func(kind stepKind) bool { return kind.op == s.Op })]
	a := m.actors[s.Actor]
	m.touched = map[string]bool{s.Name: true}
	m.timing = timing{}
	if !offersStep(m.setup.languageOf(s.Actor), s) || !kind.suits(a) || !kind.apply(m, a, s) {
		return false
	}
	m.settle()
	m.breakDeadlocks()
	m.noteWanted(yes)
	m.updateFollowers()
	return !m.isUnpredictable
}

func drawKey(g *generator, s *step) { s.Name = pick(g, g.keys) }

func drawDirectory(_ *generator, s *step) { s.Name = directoryName }

func drawLock(g *generator, s *step) {
	drawKey(g, s)
	if g.model.actors[s.Actor].findLock(s.Name) != nil {
		drawKey(g, s) // most cycles would otherwise be those of one actor
	}
	drawKeyOptions(g, s)
	s.Closes = g.chance(25)
}

func drawLockAll(g *generator, s *step) {
	for range 2 + g.IntN(2) {
		s.Keys = append(s.Keys, pick(g, g.keys))
	}
	drawKeyOptions(g, s)
}

func drawCampaign(g *generator, s *step) {
	drawKey(g, s)
	s.Detect = g.chance(g.detectPercent)
	s.OmitsContext = g.chance(50)
	drawMarking(g, s)
	if g.chance(60) {
		drawTTL(g, s)
	}
}

func drawResignation(g *generator, s *step) { s.Value = pick(g, []string{"", "bye"}) }

func drawMode(g *generator, s *step) {
	s.Mode = pick(g, g.modes)
	s.Shorthand = (s.Mode == "pr" || s.Mode == "ex") && g.chance(50)
}

func drawKeyOptions(g *generator, s *step) {
	drawMode(g, s)
	s.Detect = g.chance(g.detectPercent)
	drawRequestOptions(g, s)
	for number := 1; number <= actorCount; number++ {
		d := g.model.actors[number].explicitLock
		if d != nil && g.chance(60) && (d.isHeld() || g.chance(25)) {
			s.Through = number
		}
	}
}

func drawLockDirectory(g *generator, s *step) {
	drawMode(g, s)
	s.Detect = g.chance(g.detectPercent)
	s.Explicit = g.chance(60)
	drawRequestOptions(g, s)
}

func drawRequestOptions(g *generator, s *step) {
	drawPatience(g, s)
	drawMarking(g, s)
	s.OmitsContext = g.chance(50)
	if g.chance(g.ttlPercent) {
		drawTTL(g, s)
	}
}

// drawMarking opts out for a call that is canceled, because a cancellation just after the grant
// marks the value.
func drawMarking(g *generator, s *step) {
	s.KeepValid = s.CancelAfter > 0 || g.chance(25)
	s.Invalidate = !s.KeepValid && g.chance(40)
}

func drawTTL(g *generator, s *step) {
	switch percentile := g.IntN(100); {
	case percentile < 50 || s.givesUp():
		s.TTL = longTTL
	case percentile < 80:
		s.TTL = briefTTL
		s.Extend = longTTL
	default:
		s.TTL = briefTTL
	}
}

func drawRenewal(g *generator, s *step) {
	drawHeldLock(g, s)
	s.TTL = pick(g, []int{0, 0, 0, 1, briefTTL, longTTL})
}

func drawPatience(g *generator, s *step) {
	switch percentile := g.IntN(100); {
	case percentile < 15:
		s.Try = true
	case percentile < 27:
		s.Timeout = shortTimeout
	case percentile < 32:
		s.CancelAfter = 1 << g.IntN(13)
	case percentile < 66:
		s.Timeout = longTimeout
	}
}

func drawHeldLock(g *generator, s *step) {
	switch a := g.model.actors[s.Actor]; {
	case a.lastBlock != nil && g.chance(10):
		s.Name = releasedName
	case len(a.blocks) > 0:
		s.Name = pick(g, pick(g, a.blocks).locks).name
	}
}

func drawConversion(g *generator, s *step) {
	drawHeldLock(g, s)
	s.Mode = pick(g, g.modes)
	drawPatience(g, s)
}

func drawValue(g *generator, s *step) {
	drawHeldLock(g, s)
	s.Value = pick(g, []string{"", "same", "same", fmt.Sprint("v", g.IntN(1000)), fmt.Sprint("v", g.IntN(10))})
}

func drawRevocation(g *generator, s *step) {
	drawKey(g, s)
	if g.chance(60) {
		drawHeldLock(g, s)
	}
}
