package controldir

import (
	"strconv"

	"github.com/lockfs/lockfs/lockd/state"
)

// FormerSlotsXattr records a directory's first number of slots, or the highest that it had before
// the number was lowered or removed. It is an ordinary attribute, so it needs no format level. It
// is missing if a version before 0.12 has set the first number, and the highest is then unknown.
const FormerSlotsXattr = "user.lockfs-former-slots"

// HighestSlot returns the highest number that a slot in dir has ever had. A file with a higher
// number is an ordinary lock. The result is "" if dir has no slots, or if the number is unknown.
func (f *FS) HighestSlot(dir *state.Node) string {
	count := SlotCountIn(dir, state.XattrSlots)
	recorded := SlotCountIn(dir, FormerSlotsXattr)
	if count == 0 || recorded == 0 {
		return ""
	}
	return strconv.Itoa(max(f.lastConsecutiveFile(dir, count), recorded))
}

// maxUnrecordedSlots limits the work of lastConsecutiveFile.
const maxUnrecordedSlots = 1024

// lastConsecutiveFile returns the last number up to which the files after slot count exist without a
// gap. They may be slots that a daemon before 0.12 has removed, without setting FormerSlotsXattr.
func (f *FS) lastConsecutiveFile(dir *state.Node, count int) int {
	view := f.host.View()
	last := count
	for last < count+maxUnrecordedSlots && view.Lookup(dir.Ino, strconv.Itoa(last+1)) != nil {
		last++
	}
	return last
}

// SlotCountIn returns the number in one of dir's attributes, or 0 if there is none.
func SlotCountIn(dir *state.Node, xattr string) int {
	text, _ := dir.Xattr(xattr)
	count, _ := strconv.Atoi(string(text))
	return count
}
