package client

// TakeNotices drains a lock's notices. Tests call it to mimic the background goroutine, which does
// the same when another process starts waiting for the lock.
var TakeNotices = (*HeldLock).takeNotices
