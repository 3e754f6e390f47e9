package client

// TakeNotices drains a lock's notices, as the poller does when the lock blocks a request.
var TakeNotices = (*HeldLock).takeNotices
