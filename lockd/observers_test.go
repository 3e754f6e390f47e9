package lockd_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestOnChangeOrigins checks that OnChange callbacks get the origin of the local call that caused
// each change, and no origin for other hosts' changes.
func TestOnChangeOrigins(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log := lockdtest.New()
		defer log.Close()
		hosts := make([]*lockd.Host, 2)
		made := make([]map[string]any, 2)
		for i := range hosts {
			m := log.NewLink()
			h := lockd.New(lockd.Config{Name: fmt.Sprint("host", i), Log: m, Now: func() int64 { return time.Now().UnixNano() }})
			m.Attach(h)
			made[i] = map[string]any{}
			h.OnChange(func(_ uint64, changes []state.Change, from []any) {
				for j, c := range changes {
					if c.Kind.ChangesTree() && c.Session != 0 {
						made[i][c.Kind.String()+" "+c.Name] = nil
						if j < len(from) {
							made[i][c.Kind.String()+" "+c.Name] = from[j]
						}
					}
				}
			})
			if err := h.Start(context.Background()); err != nil {
				t.Fatal(err)
			}
			defer h.Close()
			hosts[i] = h
		}
		create := func(c *lockd.Call, name string) {
			op := &statepb.Make{Parent: state.Root, Name: []byte(name), Perm: 0o644}
			if _, err := hosts[0].Execute(c, &statepb.Command{Op: &statepb.Command_Make{Make: op}}); err != nil {
				t.Error(err)
			}
		}
		go create(&lockd.Call{Origin: "x"}, "a") // these may or may not share an entry
		go create(&lockd.Call{Origin: "y"}, "b")
		go create(&lockd.Call{}, "c")
		go create(nil, "d")
		synctest.Wait()
		rename := &statepb.Rename{Parent: state.Root, Name: []byte("a"), NewParent: state.Root, NewName: []byte("b")}
		if _, err := hosts[0].Rename(&lockd.Call{Origin: "z"}, rename); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		want := map[string]any{"made a": "x", "made b": "y", "made c": nil, "made d": nil, "removed b": "z", "moved a": "z"}
		if fmt.Sprint(made[0]) != fmt.Sprint(want) {
			t.Errorf("origins = %v, want %v", made[0], want)
		}
		for change, from := range made[1] {
			if from != nil {
				t.Errorf("the other host got change %s with origin %v, want no origin", change, from)
			}
		}
		if len(made[1]) != len(want) {
			t.Errorf("the other host saw the changes %v, want the same ones as the first host", made[1])
		}
	})
}
