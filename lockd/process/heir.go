package process

import "slices"

// FindHeir returns a process that has an open file after the one that opened it has ended, or 0 if
// there is none. strangers are the other open files of that inode: a process that has one of these
// does not count because of it. FindHeir examines every process of the host, which takes
// milliseconds. The goroutine that reads the FUSE device must not call it (see the package
// comment).
func FindHeir(d Descriptor, strangers []Descriptor) uint32 {
	for _, pid := range List() {
		if d.Opened != 0 && !MayHaveStartedSince(pid, d.Opened) {
			continue // it cannot have inherited the file
		}
		fds := descriptorsOf(pid, d.File)
		for _, s := range strangers {
			if len(fds) > 0 {
				theirs, _ := matchDescriptors(pid, fds, s)
				fds = slices.DeleteFunc(fds, func(fd uint32) bool { return slices.Contains(theirs, fd) })
			}
		}
		if len(fds) > 0 {
			return pid
		}
	}
	return 0
}
