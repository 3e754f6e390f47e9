package controldir

import (
	"strconv"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// HostStatus are the contents of .lockfs/hosts/NAME: facts on one host of the cluster.
type HostStatus struct {
	Name  string
	Facts []StatusField // in the order of the lines
}

// hostsDir is .lockfs/hosts: a file for each host of the cluster.
type hostsDir struct{}

func (hostsDir) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode = syscall.S_IFDIR | 0o555
	return true
}

func (hostsDir) lookup(_ *FS, name string) (controlNode, bool) { return hostFile{name: name}, true }

func (hostsDir) list(f *FS) (entries []fuse.DirEntry) {
	for _, h := range f.namedHosts() {
		entries = append(entries, dirEntry(h.fileName, false, 0))
	}
	return entries
}

// hostFile is .lockfs/hosts/NAME.
type hostFile struct {
	publicFile
	name string
}

func (h hostFile) attr(f *FS, _ *lockd.Call, _ *fuse.Attr) bool {
	_, ok := f.findHost(h.name)
	return ok
}

func (h hostFile) open(f *FS, _ *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	host, ok := f.findHost(h.name)
	if !ok {
		return nil, syscall.ENOENT
	}
	var t keyValueLines
	t.add("host", host.Name)
	for _, fact := range host.Facts {
		t.add(fact.Key, fact.Value)
	}
	return &virtualfile.Text{Bytes: t}, 0
}

// namedHost is a host with the name of its file.
type namedHost struct {
	fileName string
	HostStatus
}

// namedHosts returns the hosts of the cluster that have a name. In the name of the file "/" becomes
// "_", as do the dots of "." and "..", and equal names get "#2", "#3" and so on.
func (f *FS) namedHosts() []namedHost {
	hosts := f.options.Hosts()
	list := make([]namedHost, 0, len(hosts))
	count := make(map[string]int, len(hosts))
	for _, h := range hosts {
		name := strings.ReplaceAll(h.Name, "/", "_")
		switch name {
		case "":
			continue
		case ".", "..":
			name = strings.ReplaceAll(name, ".", "_")
		}
		count[name]++
		if n := count[name]; n > 1 {
			name += "#" + strconv.Itoa(n)
		}
		list = append(list, namedHost{name, h})
	}
	return list
}

func (f *FS) findHost(fileName string) (namedHost, bool) {
	// no name was changed into this one, so the names of thousands of other files are not needed
	if !strings.ContainsAny(fileName, "_#") {
		for _, h := range f.options.Hosts() {
			if h.Name == fileName {
				return namedHost{fileName, h}, true
			}
		}
		return namedHost{}, false
	}
	for _, h := range f.namedHosts() {
		if h.fileName == fileName {
			return h, true
		}
	}
	return namedHost{}, false
}
