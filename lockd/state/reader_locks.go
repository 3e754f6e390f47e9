package state

// LetsReadersLock reports whether a user that may only read a resource may lock it. The attribute
// XattrReaderLocks of the resource decides, or else that of the nearest directory above that has
// one. Without any, readers may lock. The hosts enforce it, since the state knows no rights.
func (v *View) LetsReadersLock(ino uint64) bool {
	for n := v.Node(ino); n != nil; n = v.Node(n.Parent) {
		if value, ok := n.Xattr(XattrReaderLocks); ok {
			return string(value) == "1"
		}
	}
	return true
}
