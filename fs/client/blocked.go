package client

import "sync"

// A blockedSignal feeds the channel that a lock's Blocked method returns.
//
// A blocking notice names the mode that the lock had. Around a conversion, a notice about the old
// mode can arrive late, and one about the new mode early.
type blockedSignal struct {
	channel chan struct{} // has room for one value

	mu          sync.Mutex
	mode        Mode // the only mode that counts, or 0 if all do
	noticedMode Mode // in the latest notice
}

// notify records that the lock has blocked a request while it had the given mode.
func (b *blockedSignal) notify(mode Mode) {
	if mode == 0 {
		return // it was still waiting; if it is in the way after its grant, it is told again
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noticedMode = mode
	if b.mode == 0 || b.mode == mode {
		signal(b.channel)
	}
}

// setMode makes the channel describe the lock's mode after a conversion.
func (b *blockedSignal) setMode(mode Mode) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mode = mode
	if b.noticedMode == mode {
		signal(b.channel)
		return
	}
	b.noticedMode = 0
	select {
	case <-b.channel:
	default:
	}
}

// signal puts a value into a channel, unless it is full.
func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}
