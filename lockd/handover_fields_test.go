package lockd

import (
	"reflect"
	"testing"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/tests/support/handoverfields"
)

func TestEveryFieldIsHandedOverOrListed(t *testing.T) {
	handoverfields.Check(t, "testdata/handover_fields.txt", handoverfields.Types{
		State: []reflect.Type{
			reflect.TypeFor[Host](),
			reflect.TypeFor[Lock](),
			reflect.TypeFor[notice.Subscription](),
		},
		Handover: []reflect.Type{
			reflect.TypeFor[Handover](),
			reflect.TypeFor[notice.SubscriptionHandover](),
		},
	})
}
