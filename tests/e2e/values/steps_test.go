package values

import (
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// steps lists what processes can do. Each step acts on both the real file and the model.
var steps = []struct {
	name   string
	weight int
	take   func(*world)
}{
	{"open to write", 6, (*world).openToWrite},
	{"open to read", 1, (*world).openToRead},
	{"borrow", 3, (*world).borrow},
	{"write", 8, (*world).write},
	{"write at the end", 1, (*world).writeAtEnd},
	{"write in the posix view", 1, (*world).appendInPosixView},
	{"truncate", 2, (*world).truncate},
	{"set", 1, (*world).set},
	{"write too much", 1, (*world).exceedLimit},
	{"seek", 2, (*world).seek},
	{"read", 3, (*world).read},
	{"read by the size", 2, (*world).readBySize},
	{"stat", 1, (*world).stat},
	{"fsync", 1, (*world).fsync},
	{"dup", 1, (*world).dup},
	{"fork", 3, (*world).fork},
	{"close", 3, (*world).close},
	{"exit", 1, (*world).exit},
	{"kill", 2, (*world).kill},
	{"lock or unlock", 2, (*world).convert},
	{"time out", 1, (*world).expire},
	{"revoke", 1, (*world).revoke},
	{"reload", 1, (*world).reload},
}

func isAny(descriptor) bool      { return true }
func isReader(d descriptor) bool { return d.lock == lockFree }
func isWriter(d descriptor) bool { return d.lock != lockFree }
func hasLock(d descriptor) bool  { return isWriter(d) && d.lender == nil && d.lock != lost }

func (w *world) isHolder(d descriptor) bool { return d.openFile == w.model.holder() }

func (w *world) skipUnless(isPossible bool) {
	if !isPossible {
		w.t.SkipNow()
	}
}

// drawDescriptor chooses a matching descriptor, and prefers recent ones.
func (w *world) drawDescriptor(matches func(descriptor) bool) descriptor {
	all := slices.DeleteFunc(slices.Clone(w.model.descriptors), func(d descriptor) bool { return !matches(d) })
	w.skipUnless(len(all) > 0)
	slices.Reverse(all)
	return all[w.drawBelow(len(all))]
}

func (w *world) drawBelow(limit int) int { return rapid.IntRange(0, limit-1).Draw(w.t, "number") }
func (w *world) drawText() string        { return rapid.StringMatching("[a-z]{1,6}").Draw(w.t, "text") }
func (w *world) drawProcess() *process   { return w.processes[w.drawBelow(len(w.processes))] }

func (w *world) drawWord(words ...string) string { return rapid.SampledFrom(words).Draw(w.t, "word") }

func (w *world) drawWriteFlags() string {
	return w.drawWord(",trunc", ",append", "", ",trunc,append")
}

func (w *world) open(p *process, f *openFile, flags, suffix string) {
	f.opener = p.PID()
	f.canRead = !strings.Contains(flags, "wronly")
	f.isAppend = strings.Contains(flags, "append")
	f.usesEnd = f.isAppend
	f.isRedirection = !f.canRead && !f.isAppend && (suffix == "" || f.lender != nil)
	d := descriptor{f, p.PID(), w.newName()}
	w.expect("open", w.callOn(d, "open", flags, w.file+suffix), "ok")
	p.Listen(d.name)
	w.model.open(d, strings.Contains(flags, "trunc"))
}

// openToRead gets the first read over with, because that has rules of its own; see readBySize.
func (w *world) openToRead() {
	w.open(w.drawProcess(), &openFile{}, "rdonly", "")
	d := w.model.descriptors[len(w.model.descriptors)-1]
	w.expect("read beyond the end", w.callOn(d, "pread", 9999, 1), quote(""))
}

func (w *world) openToWrite() {
	w.skipUnless(w.model.holder() == nil)
	flags := w.drawWord("wronly", "wronly", "rdwr") + w.drawWriteFlags()
	w.open(w.drawProcess(), &openFile{lock: exclusive}, flags, w.drawWord("", "", "@ex", "@pw"))
}

func (w *world) borrow() {
	d := w.drawDescriptor(func(d descriptor) bool {
		// A process with several locks cannot borrow.
		isSecondLock := func(other descriptor) bool { return other.lock == unlocked }
		isOwnLock := w.isHolder(d) && d.pid == d.opener && !slices.ContainsFunc(w.model.descriptors, isSecondLock)
		return isOwnLock && d.lock == exclusive && w.model.borrower(d.openFile) == nil
	})
	w.open(w.processOf(d), &openFile{lock: exclusive, lender: d.openFile}, "wronly"+w.drawWriteFlags(), "@pw,held")
}

func (w *world) write() { w.writeThrough(w.drawDescriptor(isWriter)) }

func (w *world) writeThrough(d descriptor) {
	text := w.drawText()
	w.expectSuccess("write", w.callOn(d, "write", text), w.model.write(d, text))
}

func (w *world) writeAtEnd() {
	d := w.drawDescriptor(func(d descriptor) bool { return d.lock == exclusive })
	d.usesEnd = true
	d.offset = len(w.model.contents(d.openFile))
	w.expect("end of the file", w.callOn(d, "seek", 0, "end"), strconv.Itoa(d.offset))
	w.writeThrough(d)
}

func (w *world) appendInPosixView() {
	p := w.drawProcess()
	text := strings.ToUpper(w.drawText())
	p.MustReturn("ok", "open posix wronly,append "+p.host.PosixMount+"/"+w.file, "write posix "+text, "close posix")
	w.model.value += text
	// Such a write may clear the mark, depending on which host has the lock.
	w.model.isValid = w.model.isValid || w.isValid(p)
}

func (w *world) truncate() {
	d := w.drawDescriptor(isWriter)
	size := w.drawBelow(12)
	w.expectSuccess("ftruncate", w.callOn(d, "ftruncate", size), w.model.truncate(d, size))
}

func (w *world) set() {
	d := w.drawDescriptor(isWriter)
	text := w.drawText()
	w.expectSuccess("set", w.callOn(d, "set", text), w.model.set(d.openFile, text))
}

func (w *world) exceedLimit() {
	const beyondLimit = 1 << 20
	d := w.drawDescriptor(isWriter)
	if d.isAppend {
		w.expectSuccess("a huge ftruncate", w.callOn(d, "ftruncate", beyondLimit), false)
	} else {
		w.expectSuccess("a huge write", w.callOn(d, "pwrite", beyondLimit, "x"), false)
	}
	w.model.exceedLimit(d)
}

func (w *world) seek() {
	d := w.drawDescriptor(isAny)
	d.offset = w.drawBelow(12)
	w.expect("offset", w.callOn(d, "seek", d.offset, "set"), strconv.Itoa(d.offset))
}

func (w *world) read() {
	d := w.drawDescriptor(func(d descriptor) bool { return isReader(d) || (w.isHolder(d) && d.canRead) })
	if isWriter(d) {
		w.expect("a holder's read", w.callOn(d, "pread", 0, 9999), quote(w.model.contents(d.openFile)))
		return
	}
	count := 20 - w.drawBelow(20)
	got := w.callOn(d, "read", count)
	if trial := *d.openFile; got != quote(w.model.read(&trial, count)) && w.model.mayHaveEndedVersion(d) {
		d.lastRead = readWindow{}
	}
	w.expect("read", got, quote(w.model.read(d.openFile, count)))
}

func (w *world) stat() {
	d := w.drawDescriptor(func(d descriptor) bool { return isReader(d) || d.lock == exclusive })
	w.expect("size", w.callOn(d, "fsize"), strconv.Itoa(len(w.model.contents(d.openFile))))
}

func (w *world) fsync() {
	d := w.drawDescriptor(isWriter)
	result := w.callOn(d, "fsync")
	w.model.syncers = append(w.model.syncers, d.pid)
	if !d.hasGap {
		w.expectSuccess("fsync", result, d.lock != lost && w.model.commit(d.openFile) && !d.hasGap)
	}
}

func (w *world) dup() {
	d := w.drawDescriptor(isAny)
	duplicate := descriptor{d.openFile, d.pid, w.newName()}
	w.expect("dup", w.callOn(d, "dup", duplicate.name), "ok")
	w.model.open(duplicate, false)
}

// fork shares a descriptor with the other process on its host.
func (w *world) fork() {
	d := w.drawDescriptor(isAny)
	parent := w.processOf(d)
	for _, p := range w.processes {
		if p != parent && p.host == parent.host {
			inherited := descriptor{d.openFile, p.PID(), w.newName()}
			w.expect("fork", w.callOn(inherited, "inherit", d.pid, w.callOn(d, "number")), "ok")
			p.Listen(inherited.name)
			w.model.open(inherited, false)
			if d.isRedirection {
				w.introduce(inherited)
			}
		}
	}
}

// introduce closes a copy of a descriptor. Otherwise, if the opener closed an unused one, the daemon
// would take this process for the child that it has started.
func (w *world) introduce(d descriptor) {
	duplicate := descriptor{d.openFile, d.pid, w.newName()}
	w.expect("dup", w.callOn(d, "dup", duplicate.name), "ok")
	w.callOn(duplicate, "close") // it may report an earlier failure
}

func (w *world) close() {
	d := w.drawDescriptor(isAny)
	mayReportEarlierFailure := d.hasGap
	mayCommitLater := d.isRedirection && w.model.hasFormerWriters()
	w.skipUnless(!mayCommitLater || !w.model.isShared(d))
	result := w.callOn(d, "close")
	isCommitted := w.model.close(d)
	if !mayReportEarlierFailure && (isCommitted || !mayCommitLater) {
		w.expectSuccess("close", result, isCommitted)
	}
}

func (w *world) exit() {
	p := w.processOf(w.drawDescriptor(func(d descriptor) bool { return isWriter(d) && w.model.isExitOrdered(d.pid) }))
	w.call(p, "exit")
	w.model.exit(p.PID())
	w.replace(p)
}

func (w *world) kill() {
	p := w.processOf(w.drawDescriptor(isWriter))
	w.t.Logf("process %d is killed", slices.Index(w.processes, p))
	fixture.Must(w.test, unix.Kill(p.PID(), unix.SIGKILL))
	isLastHeir := w.model.isLastHeir(p.PID())
	w.model.kill(p.PID())
	w.replace(p)
	if isLastHeir {
		// The mark depends on how long the heir has outlived the opener; see TestKilledHeir.
		p.MustReturn("ok", "open probe rdonly "+w.file, "close probe") // waits for the last close
		w.model.isValid = w.model.isValid && w.isValid(p)
	}
}

// replace waits for a dying process, and starts another one in its place.
func (w *world) replace(p *process) {
	p.Kill()
	*p = *w.startProcess(p.host)
}

func (w *world) convert() {
	d := w.drawDescriptor(func(d descriptor) bool { return hasLock(d) && (w.isHolder(d) || w.model.holder() == nil) })
	operation := w.drawWord("ex", "un", "sh")
	next := map[string]lockState{"ex": exclusive, "un": unlocked, "sh": shared}[operation]
	// The model does not say whose close commits what was written before the first flock(2).
	w.skipUnless(!d.isRedirection || next != exclusive || d.draft == nil || len(d.draft.writers) == 0)
	result := w.callOn(d, "flock", operation)
	if !d.hasGap { // otherwise, it may report the earlier failure
		w.expectSuccess("flock", result, next == exclusive || w.model.commit(d.openFile))
	}
	if result == "ok" {
		w.model.setLock(d.openFile, next)
		d.isRedirection = false
	}
}

func (w *world) expire() {
	d := w.drawDescriptor(func(d descriptor) bool { return w.isHolder(d) && d.lock == exclusive })
	w.callOn(d, "ttl", 1) // fails if the lock expires before the reply
	w.model.setLock(d.openFile, lost)
	w.checkNextHolder()
}

func (w *world) revoke() {
	d := w.drawDescriptor(func(d descriptor) bool { return w.isHolder(d) && d.lock == exclusive })
	w.processOf(d).host.MustRunScript(w.test, "shopt -s nullglob; rm $M/.lockfs/held/"+w.file+"/*{PW,EX}*")
	w.model.revoke(d.openFile)
	w.checkNextHolder()
}

// checkNextHolder waits for the lock. Any mark must be there by the time it is granted.
func (w *world) checkNextHolder() {
	o := w.observers[w.drawBelow(len(w.observers))]
	o.MustReturn("ok", "open next rdonly "+w.file+"@pr")
	isValid := w.isValid(o)
	o.MustReturn("ok", "close next")
	w.expect("validity for the next holder", strconv.FormatBool(isValid), strconv.FormatBool(w.model.isValid))
}

func (w *world) reload() {
	w.skipUnless(w.drawBelow(3) == 1) // it takes as long as a hundred other steps
	w.processOf(w.drawDescriptor(isAny)).host.TakeOver()
}
