package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime/coverage"
	"runtime/metrics"
)

// bytesPerStep is how many bytes of allocated memory count as one step. Allocations are counted
// because copying a long slice runs no instrumented code, and would otherwise appear to be free.
const bytesPerStep = 64

// countSteps returns the cost of f in steps: the instrumented code blocks that it executes, plus a
// charge for the memory that it allocates.
func countSteps(f func()) (uint64, error) {
	if err := coverage.ClearCounters(); err != nil {
		return 0, err
	}
	before := allocatedBytes()
	f()
	allocated := allocatedBytes() - before
	var counters bytes.Buffer
	if err := coverage.WriteCounters(&counters); err != nil {
		return 0, err
	}
	blocks, err := sumCounters(counters.Bytes())
	return blocks + allocated/bytesPerStep, err
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// The layout of Go's coverage counter data, version 1. The data consists of a file header, a
// segment header, two tables, and one record per function. A record contains the number of
// counters, two IDs, and the counters themselves.
const (
	versionOffset = 4
	flavorOffset  = 24
	segmentOffset = 32
	tablesOffset  = 48
	varintFlavor  = 2
)

var errFormat = errors.New("this version of Go writes coverage counters in an unknown format")

// sumCounters adds up the output of coverage.WriteCounters.
func sumCounters(data []byte) (sum uint64, err error) {
	order := binary.LittleEndian
	if len(data) < tablesOffset || order.Uint32(data[versionOffset:]) != 1 || data[flavorOffset] != varintFlavor {
		return 0, errFormat
	}
	functions := order.Uint64(data[segmentOffset:])
	tables := int(order.Uint32(data[segmentOffset+8:]) + order.Uint32(data[segmentOffset+12:]))
	r := bytes.NewReader(data[min((tablesOffset+tables+3)&^3, len(data)):])
	next := func() uint64 {
		n, readErr := binary.ReadUvarint(r)
		if readErr != nil {
			err = errFormat
		}
		return n
	}
	for ; functions > 0 && err == nil; functions-- {
		counters := next()
		next() // skip the package ID
		next() // skip the function ID
		for ; counters > 0 && err == nil; counters-- {
			sum += next()
		}
	}
	return sum, err
}
