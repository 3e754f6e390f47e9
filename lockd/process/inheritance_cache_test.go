package process

import (
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestInheritanceOfManyDescriptors checks that the inherited files of a process with a thousand
// descriptors are found, and that its descriptors are read only once for many queries.
func TestInheritanceOfManyDescriptors(t *testing.T) {
	path, file := newFile(t)
	parent := start(t, "bash", `exec 9<>"$1"; bash -c '
		for i in {20..1019}; do eval "exec $i<\$0"; done; echo $$
		read x; exec 10<&9 9<&-; echo moved
		read x; exec 10<&-; echo closed; read x' "$2"; true`, path, os.Args[0])
	child := parent.number()

	held := Descriptor{Opener: parent.pid(), File: file, Opened: startTime(t, parent.pid())}
	in := &InheritanceCache{OpenFiles: openFilesAmong(held)}
	asks := func(want bool) (looked uint64) {
		t.Helper()
		before := in.lookups.Load()
		for range 100 {
			if got := in.Owner(child, File{}).Has(held); got != want {
				t.Fatalf("inherited: %v, want %v", got, want)
			}
		}
		return in.lookups.Load() - before
	}

	if n := asks(true); n < 1000 || n > 1300 {
		t.Errorf("%d descriptors read for 100 questions, want 1000, and one or two for each question", n)
	}
	if n := asks(true); n > 200 {
		t.Errorf("%d descriptors read for 100 more questions", n)
	}
	if in.Owner(child, File{}).HasAllFiles() || !in.Owner(parent.pid(), File{}).HasAllFiles() {
		t.Error("HasAllFiles must be true only for a process with few descriptors")
	}

	parent.send("\n")
	parent.line()
	if n := asks(true); n > 3000 { // each query also reads the parent's few descriptors
		t.Errorf("%d descriptors read after the file got another descriptor", n)
	}

	parent.send("\n")
	parent.line()
	if n := asks(false); n > 1300 {
		t.Errorf("%d descriptors read after the file was closed", n)
	}
}

// TestIndependentlyOpenedFilesAreNotInherited checks that when a parent and its child have each
// opened the same 200 files, none of the files counts as inherited, and the parent's descriptors
// are not reread for each query.
func TestIndependentlyOpenedFilesAreNotInherited(t *testing.T) {
	const count = 200
	dir := t.TempDir()
	parent := start(t, "bash", `cd "$1"; open='for i in {20..219}; do eval "exec $i<>$i"; done'
		eval "$open"; bash -c "$open"'; echo $$; read x'; true`, dir)
	child := parent.number()
	waitUntil(t, "the start of the child is surely over", func() bool {
		var now unix.Timespec
		return unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) == nil && time.Duration(now.Nano()) > startTime(t, child)+2*startMargin
	})

	var held []Descriptor
	for file := range readDescriptors(parent.pid()) {
		held = append(held, Descriptor{Opener: parent.pid(), File: file})
	}
	in := &InheritanceCache{OpenFiles: openFilesAmong(held...)}
	owner, inherited := in.Owner(child, File{}), 0
	for _, d := range held {
		if owner.Has(d) {
			inherited++
		}
	}

	if n := in.lookups.Load(); len(held) < count || inherited != len(held)-count || n > 20*count {
		t.Errorf("%d of %d files are inherited, and %d descriptors were read", inherited, len(held), n)
	}
	if n := len(maps.Collect(in.Owner(child, File{}).Files())); n != inherited {
		t.Errorf("%d files may be inherited, want %d", n, inherited)
	}
}

func openFilesAmong(all ...Descriptor) func(File) []Descriptor {
	return func(file File) []Descriptor {
		return slices.DeleteFunc(slices.Clone(all), func(d Descriptor) bool { return d.File != file })
	}
}

// TestHeirAmongManyReaders asks whether one process has inherited a file from each of many others
// that opened it independently. Owner.Has must read the descriptors of only the first few. It must
// then still recognize a descriptor that the process inherited from its parent and moved to another
// number.
func TestHeirAmongManyReaders(t *testing.T) {
	path, file := newFile(t)
	parent := start(t, "bash", `exec 9<"$1"; bash -c 'exec 7<&9 9<&-; echo $$; read x'; true`, path)
	in := new(InheritanceCache)
	owner := in.Owner(parent.number(), File{})
	for i := range 2 * fewOpeners {
		reader := start(t, "bash", `exec 7<"$1"; echo $$; read x`, path).number()
		before := in.lookups.Load()
		if owner.Has(Descriptor{Opener: reader, File: file}) {
			t.Errorf("the descriptor of reader %d counts as inherited", i)
		}
		if i >= fewOpeners && in.lookups.Load() != before {
			t.Errorf("the descriptors of reader %d were read", i)
		}
	}
	if !owner.Has(Descriptor{Opener: parent.pid(), File: file}) {
		t.Error("the parent's descriptor does not count as inherited")
	}
}

func TestAddFormerParentsAppliesOnlyToHeirs(t *testing.T) {
	path, file := newFile(t)
	opener := start(t, "bash", `exec 9<"$1" 8<&0; (read x <&8 & echo $!) 7<&9 9<&-; echo left; read x`, path)
	heir := opener.number()
	opener.line()
	stranger := start(t, "bash", `exec 7<"$1"; echo $$; read x`, path).number()
	in := new(InheritanceCache)
	hasFormerParent := func(pid uint32) bool {
		owner := in.Owner(pid, File{})
		owner.AddFormerParents()
		return slices.Contains(owner.Lineage(), opener.pid())
	}
	if hasFormerParent(heir) {
		t.Fatal("the heir is still a descendant of the opener")
	}
	owner := in.Owner(heir, File{})
	if owner.CompareWithAll(); !owner.Has(Descriptor{Opener: opener.pid(), File: file}) {
		t.Fatal("the descriptor does not count as inherited")
	}
	if ofHeir, ofStranger := hasFormerParent(heir), hasFormerParent(stranger); !ofHeir || ofStranger {
		t.Errorf("the opener is a former parent of the heir: %v, of the stranger: %v", ofHeir, ofStranger)
	}
}
