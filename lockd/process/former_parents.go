package process

import "slices"

// A process that has left its parents is costly to match with the opener of its descriptor: see
// CompareWithAll. It may try for locks again and again, and so may its children. So the cache keeps
// where such descriptors were found. A former parent is the opener from which such a process has
// inherited a descriptor.

// origin is a descriptor of an opener that has an heir outside its descendants.
type origin struct{ pid, fd uint32 }

// The cache keeps the newest origins of each file, for a limited number of files.
const (
	maxOrigins     = 32
	maxOriginFiles = 1024
)

// noteOrigin keeps the one among an opener's descriptors of a file that the process has as fd.
func (o *Owner) noteOrigin(file File, fd, opener uint32, theirs []uint32) {
	i := slices.IndexFunc(theirs, func(their uint32) bool { return sameOpenFile(o.pid, fd, opener, their) })
	if i < 0 {
		return
	}
	t, found := o.cache, origin{opener, theirs[i]}
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.origins[file]
	if slices.Contains(known, found) {
		return
	}
	if t.origins == nil || len(t.origins) >= maxOriginFiles {
		t.origins = make(map[File][]origin)
	}
	t.origins[file] = append([]origin{found}, known[:min(len(known), maxOrigins-1)]...)
}

func (t *InheritanceCache) originsOf(file File) []origin {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.origins[file]
}

// AddFormerParents adds to Lineage the openers that an earlier CompareWithAll has found, if the
// process shares that very descriptor with them.
func (o *Owner) AddFormerParents() {
	left := fewDescriptors
	for file := range o.Files() {
		origins := o.cache.originsOf(file)
		if len(origins) == 0 {
			continue
		}
		for _, fd := range o.unmatchedOf(file) {
			left--
			if left < 0 {
				return
			}
			i := slices.IndexFunc(origins, func(x origin) bool { return sameOpenFile(o.pid, fd, x.pid, x.fd) })
			if i >= 0 && !slices.Contains(o.Lineage(), origins[i].pid) {
				o.lineage = append(o.lineage, origins[i].pid)
			}
		}
	}
}
