package client

import (
	"slices"
	"testing"
	"time"
)

func TestDeadMountWarnsOnceAndOnlyInALongOutage(t *testing.T) {
	// An outage has one failed attempt in each of its seconds.
	type outage struct{ first, last int }
	for name, c := range map[string]struct {
		outages []outage
		want    []int // the seconds at which it warns
	}{
		"short outage":       {[]outage{{0, 9}}, nil},
		"many short outages": {[]outage{{0, 4}, {7, 11}, {14, 18}}, nil},
		"short, then long":   {[]outage{{0, 4}, {100, 130}}, []int{110}},
		"two long outages":   {[]outage{{0, 30}, {100, 130}}, []int{10}},
	} {
		var warner deadMountWarner
		var got []int
		for _, o := range c.outages {
			for second := o.first; second <= o.last; second++ {
				if warner.recordFailure(time.Unix(int64(second), 0)) {
					got = append(got, second)
				}
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: warnings at the seconds %v, want %v", name, got, c.want)
		}
	}
}
