package client

import (
	"bytes"
	"context"
	"runtime"
	"strconv"
)

type taskKey struct{}

// withTask returns a context with which another goroutine makes requests on the caller's behalf.
func withTask(ctx context.Context) context.Context {
	return context.WithValue(ctx, taskKey{}, taskOf(ctx))
}

// taskOf returns the value for ioc.Request.Task, which tells the daemon which goroutine a request
// belongs to. This is normally the calling goroutine's ID. If ctx comes from LockReentrant, taskOf
// instead reuses the Task of the innermost lock that is still held.
func taskOf(ctx context.Context) uint32 {
	if task, ok := ctx.Value(taskKey{}).(uint32); ok {
		return task
	}
	for share := innermostShare(ctx); share != nil; share = share.outer {
		if !share.isUnlocked.Load() {
			return share.lock.task
		}
	}

	// Nothing in Lock's arguments reveals whether a call is nested or comes from another goroutine,
	// so we need the goroutine ID. Go exposes it only in the first line of a stack trace:
	// "goroutine 7 [running]:".
	var stack [32]byte
	text := bytes.TrimPrefix(stack[:runtime.Stack(stack[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64) // 0 stands for the whole process
	return uint32(id)
}
