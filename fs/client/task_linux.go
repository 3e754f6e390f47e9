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
	// No argument of Lock shows whether a call is nested or comes from another goroutine. So the
	// number of the goroutine is used. Go shows that number only in the first line of its stack:
	// "goroutine 7 [running]:".
	var stack [32]byte
	text := bytes.TrimPrefix(stack[:runtime.Stack(stack[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64) // 0 stands for the whole process
	return uint32(id)
}
