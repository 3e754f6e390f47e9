package client

import (
	"bytes"
	"context"
	"runtime"
	"strconv"
)

// taskOf returns the ioc.Request.Task of a call: that of the innermost lock in its context, or else
// a number for the calling goroutine.
func taskOf(ctx context.Context) uint32 {
	for share := innermostShare(ctx); share != nil; share = share.outer {
		if !share.isUnlocked.Load() {
			return share.lock.task
		}
	}
	// Lock has no argument that tells a nested call from that of another goroutine, and Go tells
	// the number of a goroutine only in the first line of its stack: "goroutine 7 [running]:".
	var stack [32]byte
	text := bytes.TrimPrefix(stack[:runtime.Stack(stack[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64) // 0 stands for the whole process
	return uint32(id)
}
