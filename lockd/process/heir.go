package process

// FindHeir returns a process that has an open file after the one that opened it has ended, or 0 if
// there is none. strangers are the other open files of that inode: a process that has one of these
// does not count because of it. FindHeir examines every process of the host, which takes
// milliseconds. The goroutine that reads the FUSE device must not call it (see the package
// comment).
func FindHeir(d Descriptor, strangers []Descriptor) uint32 {
	openers := make(map[uint32][]uint32) // their descriptors of the file
	for _, s := range strangers {
		pid := s.holderProcess()
		if _, isKnown := openers[pid]; pid != 0 && !isKnown {
			openers[pid] = descriptorsOf(pid, s.File)
		}
	}
	for _, pid := range List() {
		if _, isOpener := openers[pid]; isOpener {
			continue // all its descriptors match those of an opener: its own
		}
		if d.Opened != 0 && !MayHaveStartedSince(pid, d.Opened) {
			continue // it cannot have inherited the file
		}
		fds := descriptorsOf(pid, d.File)
		for opener, theirs := range openers {
			if len(fds) == 0 {
				break
			}
			matched, _ := matchAmong(pid, fds, opener, theirs)
			fds = subtractDescriptors(fds, matched)
		}
		if len(fds) > 0 {
			return pid
		}
	}
	return 0
}
