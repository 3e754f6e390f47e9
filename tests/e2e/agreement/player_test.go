package agreement

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

const (
	// These limit the wait for the expected facts, so only a scenario that fails uses them up.
	fullPatience   = 30 * time.Second
	shrinkPatience = 3 * time.Second

	// lingerTime is longer than a stand-in or the test's daemon takes to break a deadlock.
	lingerTime = 1300 * time.Millisecond
)

// briefTTLs are what a request's briefTTL stands for, in one attempt after the other.
var briefTTLs = []time.Duration{briefTTL * time.Millisecond, 500 * time.Millisecond, 10 * time.Second}

var lastDirectory atomic.Int64

// A player plays one scenario after another through the same drivers. Two scenarios cannot share a
// process at the same time, because the daemon would see deadlocks between them.
type player struct {
	setup        setup
	commands     [][]string        // of each process's driver
	drivers      []*driver         // one for each process, and then an inspector for each host
	processNames map[string]string // by HOST:PID
	replays      int               // of scenarios for which the machine was too slow
}

func (p *player) startDrivers() error {
	p.processNames = map[string]string{}
	for i, process := range p.setup.processes {
		d, err := startDriver(p.setup.processName(i), process, p.commands[i])
		if err != nil {
			return err
		}
		p.drivers = append(p.drivers, d)
		p.processNames[fmt.Sprintf("%s:%d", p.setup.hostName(d.host), d.cmd.Process.Pid)] = d.name
	}
	for host := range p.setup.mounts {
		d, err := startDriver("host "+p.setup.hostName(host), process{inspector, host}, driverCommands[inspector])
		if err != nil {
			return err
		}
		p.drivers = append(p.drivers, d)
	}
	return nil
}

func (p *player) stopDrivers() {
	for _, d := range p.drivers {
		d.stop()
	}
	p.drivers = nil
}

// play returns nil if the scenario goes as the model predicts.
//
// A slow machine can let a brief TTL run out before the actor has entered its block. If such a step
// goes wrong, the scenario starts over with a longer TTL. A bug also fails with the longest.
func (p *player) play(sc scenario, patience time.Duration) *failure {
	for i, ttl := range briefTTLs {
		r := &round{
			player:    p,
			scenario:  sc,
			model:     newModel(p.setup, sc),
			directory: fmt.Sprint("scenario-", lastDirectory.Add(1)),
			patience:  patience,
			briefTTL:  ttl,
			canReplay: i+1 < len(briefTTLs) && briefTTLs[i+1] < patience,
			tokens:    knownTokens{},
		}
		r.model.chooseSlot = r.awaitSlot
		played, err := r.playAll()
		if err == nil {
			break
		}
		p.stopDrivers()
		if !r.hasSecondChance() {
			sc.steps = sc.steps[:played]
			return &failure{setup: p.setup, scenario: sc, problem: err}
		}
		p.replays++
	}
	return nil
}

// A round is one scenario while it is being played.
type round struct {
	*player
	scenario  scenario
	model     *model
	directory string
	patience  time.Duration
	briefTTL  time.Duration
	canReplay bool
	tokens    knownTokens
	current   step
}

func (r *round) hasSecondChance() bool {
	return r.canReplay && r.model.timing.canBeTooSlow && !r.model.timing.isSlow
}

func (r *round) playAll() (played int, err error) {
	if r.drivers == nil {
		if err := r.startDrivers(); err != nil {
			return 0, err
		}
	}
	sc := r.scenario
	open := step{Op: "open", LocksParent: sc.locksParent, SlotCount: slotCount}
	if err := r.tellAll(open); err != nil {
		return 0, err
	}
	for i, s := range sc.steps {
		if err := r.playStep(s); err != nil {
			return i + 1, err
		}
	}
	r.model.timing = timing{}
	return len(sc.steps), r.tellAll(step{Op: "close"})
}

func (r *round) playStep(s step) error {
	r.current = s
	r.model.timing = timing{}
	start := time.Now()
	if err := r.perform(s); err != nil {
		return err
	}
	r.model.apply(s)
	if err := r.awaitFacts(); err != nil {
		return err
	}

	// A slow machine can only make a step take longer. Half of the time allows for rounding.
	minDuration := time.Duration(r.model.timing.minDuration) * time.Millisecond
	if took := time.Since(start); took < minDuration/2 {
		r.canReplay = false
		return fmt.Errorf("but that took only %v, with a timeout or a TTL of %v", took, minDuration)
	}
	if r.model.timing.outlastsTTL {
		time.Sleep(r.briefTTL)
		return r.awaitFacts()
	}
	return nil
}

func (r *round) tellAll(s step) error {
	for i, d := range r.drivers {
		s.Actors = r.setup.actorsIn(i)
		s.KeepValues = r.scenario.keepsValuesIn(i)
		if !r.setup.isStandIn() {
			s.Directory = filepath.Join(r.setup.mounts[d.host], r.directory)
		}
		if _, err := d.ask(s); err != nil {
			return err
		}
	}
	return nil
}

func (r *round) driverOf(actor int) *driver { return r.drivers[r.setup.processOf(actor)] }

func (r *round) perform(s step) error {
	switch s.Op {
	case "linger":
		time.Sleep(lingerTime)
		return nil
	case "revoke":
		return r.revoke(s)
	}
	if s.TTL == briefTTL && s.Op != "renew" {
		s.TTL = int(r.briefTTL.Milliseconds())
	}
	_, err := r.driverOf(s.Actor).ask(s)
	return err
}

func (r *round) revoke(s step) (err error) {
	f := r.model.fileToRevoke(r.model.actors[s.Actor], s)
	if r.setup.isStandIn() {
		s.Slot = slices.Index(slotNumbers(), f.name) + 1
		_, err = r.driverOf(s.Actor).ask(s)
	} else {
		err = r.revokeOnMount(f)
	}
	if leader := r.model.findLeader(f); leader != nil && err == nil {
		return r.endTerm(leader)
	}
	return err
}

// endTerm lets a leader's function return, once it has heard of its loss.
func (r *round) endTerm(leader *lock) error {
	a := leader.block.actor
	d := r.driverOf(a.number)
	name := fmt.Sprintf("lock %d.%d.%s", a.number, len(a.blocks)-1, leader.name)
	var facts reportedFacts
	var err error
	r.poll(func() bool {
		facts, err = d.ask(step{Op: "report"})
		return facts[name] == "lost" || err != nil
	})
	if err != nil {
		return err
	}
	if facts[name] != "lost" {
		return fmt.Errorf("but %s reports:\n%s = %q, want \"lost\"", d.name, name, facts[name])
	}
	_, err = d.ask(step{Actor: a.number, Op: "leave"})
	return err
}

// revokeOnMount runs `lockfs revoke` on each holder's own host, which is sure to know of the lock.
func (r *round) revokeOnMount(f *file) error {
	ctx, cancel := context.WithTimeout(context.Background(), fullPatience)
	defer cancel()
	hosts := map[int]bool{}
	for _, l := range r.model.holdersOf(f) {
		hosts[r.driverOf(l.block.actor.number).host] = true
	}
	for host := range hosts {
		path := pathOf(f.name, filepath.Join(r.setup.mounts[host], r.directory), r.scenario.locksParent)
		output, err := exec.CommandContext(ctx, harness.Binary(), "revoke", path, harness.HostName(host)).CombinedOutput()
		if err != nil {
			return fmt.Errorf("lockfs revoke: %w: %s", err, output)
		}
	}
	return nil
}

// poll calls isDone until it returns true, or the round's patience is used up.
func (r *round) poll(isDone func() bool) {
	patience := r.patience
	if r.hasSecondChance() {
		patience = shrinkPatience + 2*r.briefTTL
	}
	for start := time.Now(); ; {
		waited := time.Since(start)
		time.Sleep(min(time.Millisecond+waited, 200*time.Millisecond))
		if isDone() || waited > patience {
			return
		}
	}
}

// awaitSlot returns the slot that an actor has got. If it is not a free one, awaitFacts will say so.
func (r *round) awaitSlot(a *actor, free []string) string {
	var slot string
	r.poll(func() bool {
		facts, err := r.readFacts(r.driverOf(a.number), nil)
		slot = facts[fmt.Sprintf("number %d.%d.%s", a.number, len(a.blocks), slotName)]
		return slot != "" || err != nil
	})
	return free[max(slices.Index(free, slot), 0)]
}

func (r *round) awaitFacts() (err error) {
	var differences []string
	r.poll(func() bool {
		differences, err = r.findDifferences()
		return len(differences) == 0
	})
	if len(differences) > 0 {
		return fmt.Errorf("%s\nearlier tokens: %v", strings.Join(differences, "\n"), r.tokens)
	}
	return err
}

// findDifferences stops at the first driver that disagrees with the model. It starts with that of
// the current step, so that the others are asked after the call has ended.
func (r *round) findDifferences() ([]string, error) {
	tokens := maps.Clone(r.tokens)
	for offset := range r.drivers {
		i := (r.setup.processOf(r.current.Actor) + offset) % len(r.drivers)
		d := r.drivers[i]
		expected, names := r.expectationOf(i)
		reported, err := r.readFacts(d, names)
		if err != nil {
			return nil, err
		}
		if differences := expected.compare(reported, tokens); differences != nil {
			return append([]string{"but " + d.name + " reports:"}, differences...), nil
		}
	}
	r.tokens = tokens
	return nil, nil
}

// expectationOf returns what a driver must report, and the files that it has to read for that.
func (r *round) expectationOf(index int) (expectedFacts, []string) {
	if r.drivers[index].language != inspector {
		return r.model.factsOf(index), r.model.namesToReport()
	}
	facts := r.model.inspectorFacts()
	return facts, slices.Collect(maps.Keys(facts))
}

func (r *round) readFacts(d *driver, names []string) (reportedFacts, error) {
	facts, err := d.ask(step{Op: "report", Keys: names})
	if err != nil {
		return nil, err
	}
	facts.normalize(r.processNames)
	if r.shouldRepeat(facts[fmt.Sprint("actor ", r.current.Actor)]) {
		err = r.perform(r.current)
	}
	return facts, err
}

// shouldRepeat reports whether the current call has failed in a way that a slow machine can cause.
// A timeout can go unexplained or expire at a set's earlier key, and a try-lock can meet a stray
// request. Neither call has changed anything, so it is repeated until it has the predicted outcome.
func (r *round) shouldRepeat(outcome string) bool {
	if slices.Contains(r.model.actors[r.current.Actor].outcomes, outcome) {
		return false
	}
	if r.current.Try {
		return outcome == "busy" && r.model.hasStrays
	}
	return r.current.timesOut() && strings.HasPrefix(outcome, timeoutPrefix)
}
