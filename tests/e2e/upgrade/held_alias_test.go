package upgrade

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// TestDowngradeFailsHeldAlias reloads into the last release without NAME@pw,held. The lock must
// survive, and the alias must not turn into a request for a second lock.
func TestDowngradeFailsHeldAlias(t *testing.T) {
	t.Parallel()
	old := released.V07.BuildProgram(t)
	d := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 1}).Hosts[0]
	d.Launch()
	d.WaitReady(exitTime)
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open lock rdwr,creat x", "open w wronly x@pw,held", "write w lost")
	token := a.Call("token lock")

	d.SetProgram(old)
	d.TakeOver()
	a.MustReturn("EINVAL", "open second wronly,nonblock x@pw,held")
	a.MustReturn("EIO", "write w more")
	a.MustReturn("EIO", "close w")
	a.MustReturn(token, "token lock")
	a.MustReturn(`""`, "pread lock 0 9")
}
