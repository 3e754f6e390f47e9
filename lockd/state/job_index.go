package state

import (
	"errors"
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
)

// XattrJob is the attribute in which `lockfs run --once-per` records a job's outcome; see package
// job. The state treats it as an ordinary attribute, except that it keeps an index of the files
// that have it. That index is not saved in snapshots and costs no steps.
const XattrJob = "user.lockfs-job"

// JobFiles returns the files in the tree that have XattrJob, ordered by inode number.
func (v *View) JobFiles() iter.Seq[*Node] { return v.nodesOf(&v.jobFiles) }

func (n *Node) isJobFile() bool {
	if n == nil || n.Dir || n.Parent == 0 {
		return false
	}
	_, hasRecord := n.Xattr(XattrJob)
	return hasRecord
}

// replaceJobFile updates v.jobFiles, the index of the files that have the XattrJob attribute. Its
// arguments are a node before and after a change. The first is nil if the node was created, and the
// second is nil if it was deleted.
func (v *View) replaceJobFile(old, n *Node) {
	switch wasJob, isJob := old.isJobFile(), n.isJobFile(); {
	case isJob && !wasJob:
		v.jobFiles.Set(n.Ino, struct{}{})
	case wasJob && !isJob:
		v.jobFiles.Delete(old.Ino)
	}
}

func (v *View) buildJobFiles() (index ordered.InodeMap[struct{}]) {
	for ino, n := range v.nodes.Scan {
		if n.isJobFile() {
			index.Set(ino, struct{}{})
		}
	}
	return index
}

func (v *View) checkJobFiles() error {
	if built := v.buildJobFiles(); !slices.Equal(v.jobFiles.Keys(), built.Keys()) {
		return errors.New("the index of jobs does not match the attributes")
	}
	return nil
}
