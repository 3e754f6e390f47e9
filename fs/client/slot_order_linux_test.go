package client

import (
	"slices"
	"testing"
)

// slotOrder must return every slot number exactly once.
func TestSlotOrder(t *testing.T) {
	for _, n := range []int{1, 2, 7, MaxSlots} {
		order := slotOrder("/l/d", n)
		if first := order[0]; order[n-1] != (first+n-2)%n+1 {
			t.Errorf("order of %d slots runs from %d to %d, want it to end just before its start", n, first, order[n-1])
		}
		slices.Sort(order)
		if len(order) != n || len(slices.Compact(order)) != n || order[0] != 1 || order[n-1] != n {
			t.Errorf("sorted order of %d slots has %d entries from %d to %d, want each slot once", n, len(order), order[0], order[n-1])
		}
	}
	if order := withoutSlots([]int{3, 1, 2}, []int{1, 9}); !slices.Equal(order, []int{3, 2}) {
		t.Errorf("withoutSlots = %v, want [3 2]", order)
	}
}

// However the holders are spread, filling all usable slots must not exceed the limit.
func TestUsableSlotsKeepALoweredLimit(t *testing.T) {
	const oldSize = 7
	for size := 1; size <= oldSize; size++ {
		for heldBits := range 1 << oldSize {
			var held []int
			for slot := 1; slot <= oldSize; slot++ {
				if heldBits&(1<<(slot-1)) != 0 {
					held = append(held, slot)
				}
			}
			free := withoutSlots(slotOrder("/l/d", usableSlots(size, held)), held)
			if want := max(size-len(held), 0); len(free) != want {
				t.Errorf("with %d slots and holders of %v, %v are free, want %d", size, held, free, want)
			}
		}
	}
}

func TestRecentSlotsComeFirst(t *testing.T) {
	var recent recentSlots
	for _, slot := range []int{2, 5, 1, 2} {
		recent.add(slot)
	}
	order := []int{4, 1, 2, 3}
	recent.moveToFront(order)
	if want := []int{2, 1, 4, 3}; !slices.Equal(order, want) {
		t.Errorf("order = %v, want %v", order, want)
	}
}

func TestFewRequestsLeaveTheQueueEarly(t *testing.T) {
	free := slotOrder("/l/d", 30)
	var recent recentSlots
	if recent.startReclaim(free) {
		t.Error("a slot was reclaimed that the process has never had")
	}
	for _, slot := range free {
		recent.add(slot)
	}
	if recent.startReclaim(free[:3]) {
		t.Error("a slot was reclaimed although only three are free")
	}
	got := []bool{recent.startReclaim(free), recent.startReclaim(free[1:]), recent.startReclaim(free[2:])}
	if want := []bool{true, true, false}; !slices.Equal(got, want) {
		t.Errorf("three reclaims at a time = %v, want %v", got, want)
	}
}
