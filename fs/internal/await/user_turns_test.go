package await

import (
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/lockd"
)

func TestUserWaitsOnlyForItsOwnTurn(t *testing.T) {
	var turns UserTurns
	interrupted := make(chan struct{})
	close(interrupted)
	enter := func(uid uint32, want syscall.Errno) func() {
		t.Helper()
		leave, errno := turns.Enter(&lockd.Call{UID: uid, Cancel: interrupted})
		if errno != want {
			t.Fatalf("Enter for user %d = %v, want %v", uid, errno, want)
		}
		return leave
	}
	leave := enter(1, 0)
	enter(1, syscall.EINTR)
	enter(17, 0)
	leave()
	enter(1, 0)
	enter(1, syscall.EINTR)
}
