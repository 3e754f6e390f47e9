package client

// TakeNotices does what the poller does when a request waits for the lock.
var TakeNotices = (*HeldLock).takeNotices
