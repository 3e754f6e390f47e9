package pending

// FirstWaiting returns the number of the first command that is not proposed yet, or Next if there
// is none.
func (q *Queue[L]) FirstWaiting() uint64 { return q.next - uint64(len(q.list)-q.sent) }
