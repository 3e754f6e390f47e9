package client

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// followFile takes a file's value from the listing of its directory, in which the daemon shows the
// steps of an editor as one change. If there can be no listing, it follows the file's own events.
func (f *keyFollower) followFile(ctx context.Context) error {
	if filepath.Base(f.file) == directoryName {
		return f.followStream(ctx)
	}
	err := f.followListing(ctx)
	for _, reason := range []error{unix.EACCES, unix.EFBIG, unix.ENAMETOOLONG, ErrOldDaemon} {
		if errors.Is(err, reason) {
			return f.followStream(ctx)
		}
	}
	return err
}

// nameOption limits a listing to one file, unless an alias cannot contain its name.
func nameOption(file string) string {
	name := filepath.Base(file)
	if strings.ContainsAny(name, ",@") {
		return ""
	}
	return ",name=" + name
}

// stateOfFile returns the state of the followed file within that of its directory.
func (f *keyFollower) stateOfFile(directory keyState) (keyState, error) {
	if !directory.isPresent {
		return directory, nil
	}
	file, isListed := directory.listing.files[filepath.Base(f.file)]
	if !isListed {
		// A listing also omits a directory and a file that we may not read, which are errors here.
		if _, err := retryInterrupted(func() ([]byte, error) { return readUnlockedValue(f.file) }); err != nil && !isMissing(err) {
			return keyState{}, err
		}
	}
	return valueState([]byte(file.value)), nil
}
