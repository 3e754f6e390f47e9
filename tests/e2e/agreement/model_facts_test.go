package agreement

// This file says what the drivers must report, and where the languages differ on purpose.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
)

// maxNamedLocks is how many locks the error of a timeout names.
const maxNamedLocks = 3

// factsOf returns what the driver in a process must report.
func (m *model) factsOf(process int) expectedFacts {
	facts := expectedFacts{}
	m.addStatuses(facts, m.setup.processes[process].language)
	for _, number := range m.setup.actorsIn(process) {
		a := m.actors[number]
		facts.add(fmt.Sprint("actor ", number), a.outcomes...)
		for depth, b := range a.blocks {
			for _, l := range b.locks {
				m.addLock(facts, fmt.Sprintf("%d.%d.%s", number, depth, l.name), l)
			}
		}
	}
	for _, f := range m.followers {
		if f.process == process {
			facts.add(followerName(f.step), summarizeYields(f.yields))
		}
	}
	return facts
}

// addStatuses adds what shows the player that a request has reached its queue.
func (m *model) addStatuses(facts expectedFacts, language string) {
	for _, key := range m.touchedKeys() {
		switch {
		case language != java:
			facts.add("status "+key, m.describeStatus(m.files[key]))
			facts.add("value "+key, m.files[key].contents.value)
		case m.setup.isStandIn(): // Java has no status, but on a mount there is the inspector
			facts.add("waiters "+key, fmt.Sprint(len(m.waitersFor(key))))
		}
	}
	if m.touched[slotName] && language != java {
		facts.add("status "+slotName, m.describeSemaphore())
	}
	if m.setup.isStandIn() && (language == python || language == pythonThreads) {
		// The other stand-ins have no threads to wait for.
		facts.add("waiters "+directoryName, fmt.Sprint(len(m.waitersFor(directoryName))))
	}
}

// namesToReport returns the keys whose status the drivers report, and slotName for the semaphore's.
func (m *model) namesToReport() []string {
	if m.touched[slotName] {
		return append(m.touchedKeys(), slotName)
	}
	return m.touchedKeys()
}

func (m *model) touchedKeys() []string {
	return slices.DeleteFunc(slices.Clone(m.scenario.keys), func(key string) bool { return !m.touched[key] })
}

func (m *model) addLock(facts expectedFacts, id string, l *lock) {
	isGo := m.setup.languageOf(l.block.actor.number) == golang
	if l.name == slotName {
		facts.add("number "+id, l.file.name)
	}

	switch {
	case l.isLost && !isGo: // the others set `wanted` on a loss
		facts.add("wanted "+id, "true")
	case l.wanted == yes:
		facts.add("wanted "+id, "true")
	case l.wanted == maybe || m.hasStrays || l.block.isLost():
		facts.add("wanted "+id, "false", "true")
	default:
		facts.add("wanted "+id, "false")
	}

	if l.block.isLost() {
		facts.add("lock "+id, "lost")
		return
	}
	seen := l.contents
	if isGo { // Value and Valid are calls, so a CR lock sees what a writer does next to it
		seen = l.file.contents
	}
	if l.mode == queue.NL {
		seen.value = ""
	}
	facts.add("lock "+id, fmt.Sprintf("%v %s value=%s valid=%t", l.mode, l.tokenName(), seen.value, !seen.isInvalid))
}

// tokenName returns a placeholder for the lock's token; see knownTokens.
func (l *lock) tokenName() string {
	if l.token == 0 {
		return "#0"
	}
	return fmt.Sprintf("#%s_%03d", strings.TrimPrefix(fileNameOf(l.file.name), "%"), l.token)
}

func (m *model) processNameOf(l *lock) string {
	return m.setup.processName(m.setup.processOf(l.block.actor.number))
}

func (m *model) hostOf(l *lock) int {
	return m.setup.processes[m.setup.processOf(l.block.actor.number)].host
}

// listedHolders leaves out NL locks, as a status does.
func (m *model) listedHolders(f *file) []*lock {
	return slices.DeleteFunc(m.holdersOf(f), func(l *lock) bool { return l.mode == queue.NL })
}

func (m *model) describeStatus(f *file) string {
	holders := m.listedHolders(f)
	parts := []string{fmt.Sprintf("waiters=%d locked=%t", len(m.waitersFor(f.name)), len(holders) > 0)}
	for _, l := range holders {
		parts = append(parts, fmt.Sprintf("%v %s %s", l.mode, m.processNameOf(l), l.tokenName()))
	}
	return joinSorted(parts)
}

func (m *model) describeSemaphore() string {
	parts := []string{fmt.Sprintf("waiters=%d", len(m.waitersFor(slotName)))}
	for _, name := range slotNumbers() {
		for _, l := range m.listedHolders(m.files[name]) {
			parts = append(parts, m.processNameOf(l))
		}
	}
	return joinSorted(parts)
}

// inspectorFacts returns what each host's inspector must report.
func (m *model) inspectorFacts() expectedFacts {
	facts := expectedFacts{}
	slotWaiters := len(m.waitersFor(slotName))
	searchers := min(slotWaiters, 1) // the head of the queue waits for every slot
	if m.touched[slotName] {
		facts.add(slotQueueName, describeOptionalFile(searchers, slotWaiters-searchers, true)...)
	}
	for name, f := range m.files {
		holders := len(m.listedHolders(f))
		switch {
		case m.touched[name] && f != m.directory:
			facts.add(name, m.describeKeysFile(f)...)
		case m.touched[name]:
			facts.add(name, describeFile(holders, len(m.waitersFor(name)), !f.contents.isInvalid))
		case m.touched[slotName] && slices.Contains(slotNumbers(), name):
			facts.add(name, describeOptionalFile(holders, searchers, !f.contents.isInvalid)...)
		}
	}
	return facts
}

// describeOptionalFile is for a semaphore's file, which need not exist before its first use.
func describeOptionalFile(holders, waiters int, isValid bool) []string {
	texts := []string{describeFile(holders, waiters, isValid)}
	if holders+waiters == 0 && isValid {
		texts = append(texts, noFile)
	}
	return texts
}

// describeKeysFile also shows that unused key files are deleted, and that looking creates none.
func (m *model) describeKeysFile(f *file) []string {
	waiters := len(m.waitersFor(f.name))
	switch {
	case f.isTentative && waiters == 0:
		return []string{noFile, describeFile(0, 0, !f.isKeyFile)}
	case !f.exists:
		return []string{noFile}
	default:
		return []string{describeFile(len(m.listedHolders(f)), waiters, !f.contents.isInvalid)}
	}
}

// explainTimeout returns the possible errors of a request that times out. A status does not show
// tasks, so the error also names the task's own locks above or below.
func (m *model) explainTimeout(waiter *lock) []string {
	var parts []string
	for _, l := range m.findLocks(func(l *lock) bool { return l.isHeld() && modesConflict(waiter, l, l.mode) }) {
		subject := fileNameOf(l.file.name)
		switch l.file {
		case waiter.file:
			subject = "it"
		case m.directory:
			subject = "the directory"
		}
		parts = append(parts, fmt.Sprintf("%s is held in %v by %s", subject, l.mode, m.processNameOf(l)))
	}
	if len(parts) == 0 && len(m.waitersFor(waiter.name)) > 1 {
		parts = []string{"other requests are waiting for it"}
	}
	if len(parts) <= maxNamedLocks {
		return []string{describeTimeout(parts)}
	}

	var outcomes []string
	for _, named := range subsets(parts, maxNamedLocks) {
		outcomes = append(outcomes, describeTimeout(append(named, fmt.Sprintf("and %d more", len(parts)-maxNamedLocks))))
	}
	return outcomes
}

func subsets(items []string, size int) (all [][]string) {
	if size == 0 {
		return [][]string{nil}
	}
	for i, item := range items {
		for _, rest := range subsets(items[i+1:], size-1) {
			all = append(all, append(rest, item))
		}
	}
	return all
}
