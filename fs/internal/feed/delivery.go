package feed

import "context"

// A delivery tracks whether a feed's program has all of its answers. The last release ends a drain,
// and if the daemon exited before its answer was read, the program would have to report a loss.
// Feed.mu guards it.
type delivery struct {
	expectedCount int           // answers that are about to be queued
	isUnconfirmed bool          // the latest read has answers, and may not have returned yet
	done          chan struct{} // nil unless AwaitDelivery is waiting
}

// AnswerAfter runs an action, and then queues an answer. AwaitDelivery waits for both.
func (f *Feed) AnswerAfter(action func(), a Answer) {
	f.mu.Lock()
	f.delivery.expectedCount++
	f.mu.Unlock()

	action()

	f.mu.Lock()
	f.delivery.expectedCount--
	f.queueAnswer(&a)
	f.mu.Unlock()
	f.wakeReader()
}

// AwaitDelivery returns once the program has read all answers, or ctx has ended.
func (f *Feed) AwaitDelivery(ctx context.Context) {
	f.mu.Lock()
	if f.delivery.done == nil {
		f.delivery.done = make(chan struct{})
	}
	done := f.delivery.done
	f.checkDelivery()
	f.mu.Unlock()

	select {
	case <-done:
	case <-ctx.Done():
	}
}

// confirmDelivery notes the start of a read, which shows that the previous one has returned.
func (f *Feed) confirmDelivery() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delivery.isUnconfirmed = false
	f.checkDelivery()
}

// checkDelivery ends AwaitDelivery if nothing is left to deliver. The caller must hold mu.
func (f *Feed) checkDelivery() {
	d := &f.delivery
	hasAnswers := d.expectedCount > 0 || f.answerBytes > 0 || d.isUnconfirmed
	if d.done != nil && (f.isEnded || !hasAnswers) {
		close(d.done)
		d.done = nil
	}
}
