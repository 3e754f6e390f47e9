package process

import "slices"

// Matching a detached heir with the process that opened its descriptor is expensive; see
// CompareWithAll. Such a process, or its children, may request locks repeatedly, so the cache
// remembers where these descriptors came from. A "former parent" is the opener from which a
// detached heir inherited a descriptor.

// An origin records where a detached heir's descriptor came from: the process that opened it, and
// the descriptor's number in that process.
type origin struct{ pid, fd uint32 }

// Limits on the cache that records where inherited descriptors came from. It keeps the most recent
// maxOrigins entries for each of at most maxOriginFiles files.
const (
	maxOrigins     = 32
	maxOriginFiles = 1024
)

// noteOrigin caches which descriptor of the opener the process's descriptor fd was inherited from.
// The candidates, in the theirs parameter, are all of the opener's descriptors for the file.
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

// AddFormerParents extends Lineage for a detached heir, adding the processes from which it
// inherited descriptors. To stay cheap, it considers only processes that an earlier search has
// cached for the same files (see CompareWithAll). A process is added only if it really shares an
// open file description with the heir.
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
