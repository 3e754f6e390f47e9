package client

import (
	"runtime"
	"sync"

	"github.com/petermattis/goid"
)

// goroutineID is needed because nothing in Lock's arguments reveals whether a call is nested or
// comes from another goroutine.
func goroutineID() uint64 {
	if isRuntimeKnown() {
		return uint64(goid.Get())
	}
	return uint64(goroutineIDFromStack())
}

// isRuntimeKnown reports whether goid.Get works. It reads a field of the runtime, which a later
// version of Go may move. The check needs a new goroutine, because many fields equal the main
// goroutine's ID of 1.
var isRuntimeKnown = sync.OnceValue(func() bool {
	agrees := make(chan bool)
	go func() { agrees <- goid.Get() == goroutineIDFromStack() }()
	return <-agrees
})

// goroutineIDFromStack is slow, because runtime.Stack formats all frames, however small the buffer.
func goroutineIDFromStack() int64 {
	var stack [32]byte
	return goid.ExtractGID(stack[:runtime.Stack(stack[:], false)])
}
