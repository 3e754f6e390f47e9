package quota

import (
	"maps"
	"testing"
)

func TestRootKeepsAReserveAndHasNoLimitOfItsOwn(t *testing.T) {
	for _, c := range []struct {
		limit Limit
		uid   uint32
		used  Use
		more  uint64
		want  error
	}{
		{Limit{Total: 100}, 7, Use{Total: 94, ByUser: 94}, 1, nil},
		{Limit{Total: 100}, 7, Use{Total: 95}, 1, ErrFull},
		{Limit{Total: 100}, Root, Use{Total: 95}, 5, nil},
		{Limit{Total: 100}, Root, Use{Total: 95}, 6, ErrFull},
		{Limit{Total: 100, PerUser: 10}, 7, Use{Total: 50, ByUser: 9}, 1, nil},
		{Limit{Total: 100, PerUser: 10}, 7, Use{Total: 50, ByUser: 9}, 2, ErrUserLimit},
		{Limit{Total: 100, PerUser: 10}, Root, Use{Total: 50, ByUser: 50}, 1, nil},
		{Limit{Total: 100, PerUser: 10}, 7, Use{Total: 200, ByUser: 200}, 0, nil},
		{Limit{Total: 1}, 7, Use{}, 1, nil},
	} {
		if got := c.limit.Check(c.uid, c.used, c.more); got != c.want {
			t.Errorf("%+v: Check = %v, want %v", c, got, c.want)
		}
	}
}

func TestRunawayUserLeavesRoomForOthers(t *testing.T) {
	const runaway, busy, newcomer = 1, 2, 3
	for _, c := range []struct {
		limit      Limit
		ofBusyUser int
		want       [3]int // what the runaway, the newcomer and root then get
	}{
		{Limit{Total: 100}, 0, [3]int{90, 5, 5}},
		{Limit{Total: 100}, 30, [3]int{60, 5, 5}},
		{Limit{Total: 100}, 43, [3]int{50, 2, 5}},
		{Limit{Total: 100, PerUser: 100}, 0, [3]int{90, 5, 5}},
		{Limit{Total: 100, PerUser: 10}, 0, [3]int{10, 10, 80}},
		{Limit{Total: 1}, 0, [3]int{1, 0, 0}},
	} {
		var counts Counter
		counts.Add(busy, c.ofBusyUser)
		var got [3]int
		for i, uid := range []uint32{runaway, newcomer, Root} {
			for counts.CheckLeavingRoom(c.limit, uid, 1) == nil {
				counts.Add(uid, 1)
				got[i]++
			}
		}
		if got != c.want {
			t.Errorf("%+v: the users get %v", c, got)
		}
	}
}

func TestCounterForgetsUsersThatHaveNothing(t *testing.T) {
	var c Counter
	c.Add(1, 3)
	c.Add(2, 4)
	c.Add(1, -3)
	if got := c.ByUser(); c.Total() != 4 || !maps.Equal(got, map[uint32]int{2: 4}) {
		t.Errorf("Total = %d, ByUser = %v; want 4, map[2:4]", c.Total(), got)
	}
}
