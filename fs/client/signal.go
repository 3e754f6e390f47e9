package client

// signal puts a value into a channel, unless it is full.
func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

// clearSignal takes the value out of a channel, if it has one. The channel may be nil.
func clearSignal(channel <-chan struct{}) {
	select {
	case <-channel:
	default:
	}
}
