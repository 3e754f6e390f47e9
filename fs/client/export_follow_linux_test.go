package client

import "path/filepath"

// SubscribeToMissingKey subscribes as the follower of a key without a file does. The channel receives
// a value whenever that follower would wake.
func SubscribeToMissingKey(file string) (wake <-chan struct{}, unsubscribe func(), err error) {
	target, err := statTarget(filepath.Join(filepath.Dir(file), directoryName))
	if err != nil {
		return nil, nil, err
	}
	follower := keyFollower{followedKey: followedKey{file: file, subject: valueSubject}}
	events, err := follower.subscribe(target)
	if err != nil {
		return nil, nil, err
	}
	return events.ready(), events.close, nil
}
