package fs

import (
	"reflect"
	"testing"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/tests/support/handoverfields"
)

func TestEveryFieldIsHandedOverOrListed(t *testing.T) {
	handoverfields.Check(t, "testdata/handover_fields.txt", handoverfields.Types{
		State: []reflect.Type{
			reflect.TypeFor[Mounted](),
			reflect.TypeFor[aliasNode](),

			// The kinds of open files; see openFile.
			reflect.TypeFor[handle](),
			reflect.TypeFor[dirHandle](),
			reflect.TypeFor[fixedListing](),
			reflect.TypeFor[generatedFile](),
			reflect.TypeFor[feedFile](),
			reflect.TypeFor[requestFile](),
			reflect.TypeFor[memberFile](),

			// The contents of a generatedFile.
			reflect.TypeFor[virtualfile.Text](),
			reflect.TypeFor[virtualfile.NoticeStream](),
			reflect.TypeFor[follow.Stream](),
			reflect.TypeFor[controldir.CommandStream](),
			reflect.TypeFor[controldir.SnapshotStream](),
		},
		Handover: []reflect.Type{reflect.TypeFor[Handover]()},
	})
}
