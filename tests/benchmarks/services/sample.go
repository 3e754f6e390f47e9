package main

import (
	"fmt"
	"slices"
)

// A sample holds the value of one metric in each round. It must not be empty.
type sample []float64

func (s sample) median() float64 {
	return slices.Sorted(slices.Values(s))[len(s)/2]
}

// format returns the median, followed by the distance to the round that is farthest from it.
func (s sample) format(formatValue func(float64) string) string {
	median := s.median()
	if len(s) == 1 || median <= 0 {
		return formatValue(median)
	}
	deviation := max(slices.Max(s)-median, median-slices.Min(s))
	return fmt.Sprintf("%s ±%.0f%%", formatValue(median), 100*deviation/median)
}
