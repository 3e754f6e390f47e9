package lockd

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func TestDirectoryLockIsOwnUnlessAnotherTaskOfTheProcessHasIt(t *testing.T) {
	c := newTestCore()
	dir := c.create(t, &statepb.Make{Parent: state.Root, Name: []byte("dir"), Dir: true})
	file := c.create(t, &statepb.Make{Parent: dir, Name: []byte("file")})
	finder := &ownLockFinder{core: c.core, table: table.New(table.Config{Tree: viewTree{c.core}})}

	for name, test := range map[string]struct {
		dirTask, fileTask uint32
		fileMode          queue.Mode
		want              bool
	}{
		"no tasks":                {0, 0, queue.EX, true},
		"only one names a task":   {1, 0, queue.EX, true},
		"the same task":           {1, 1, queue.EX, true},
		"other task":              {1, 2, queue.EX, false},
		"other task, no conflict": {1, 2, queue.PR, true},
	} {
		held := &Lock{entry: table.Lock{Ino: dir, Mode: queue.PR, Task: test.dirTask}, tgid: 1}
		request := &Lock{entry: table.Lock{Ino: file, Task: test.fileTask}, tgid: 1}
		if got := finder.mayBeOwn(request, test.fileMode, held); got != test.want {
			t.Errorf("%s: the directory's lock may be the requester's own = %v, want %v", name, got, test.want)
		}
	}
}
