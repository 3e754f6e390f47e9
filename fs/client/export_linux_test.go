package client

// TakeNotices drains a lock's notices. Tests call it to mimic the background goroutine, which does
// the same when another process starts waiting for the lock.
var TakeNotices = (*HeldLock).takeNotices

// StallNotices makes the background goroutine block when it reads the lock's notices, as it does
// while a commit of the file is pending.
func StallNotices(l *HeldLock) (resume func()) {
	l.noticesMu.Lock()
	return l.noticesMu.Unlock
}

const MaxAttachments = maxAttachments

func TaskNumber(l *KeyLock) uint32 { return l.held.taskMember().taskNumber() }
