package process

// FindHeir returns a process that still has the open file d after its opener has exited, or 0 if
// there is none. The strangers parameter lists unrelated opens of the same inode, so that their
// users are not mistaken for heirs.
//
// FindHeir inspects every process on the host, which takes milliseconds. It must not be called from
// the goroutine that reads the FUSE device (see the package comment).
func FindHeir(d Descriptor, strangers []Descriptor) uint32 {
	openers := make(map[uint32][]uint32) // the strangers' openers, and their descriptors of the file
	for _, s := range strangers {
		pid := s.holderProcess()
		if _, isKnown := openers[pid]; pid != 0 && !isKnown {
			openers[pid] = descriptorsOf(pid, s.File)
		}
	}

	for _, pid := range List() {
		if _, isOpener := openers[pid]; isOpener {
			continue // its descriptors trivially match an opener's, namely its own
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
