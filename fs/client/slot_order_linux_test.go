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
