package controldir

import (
	"strconv"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// HostStatus describes one host in the cluster. It is shown in .lockfs/hosts/NAME.
type HostStatus struct {
	Name  string
	Facts []StatusField // the status fields, in display order
}

// hostsDir is .lockfs/hosts, which contains one file per host in the cluster.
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

// namedHost pairs a host with its file name in .lockfs/hosts.
type namedHost struct {
	fileName string
	HostStatus
}

// namedHosts returns the cluster's hosts with their file names, skipping unnamed hosts. To form a
// file name, "/" is replaced with "_", as are the dots in "." and "..". Duplicate names get the
// suffixes "#2", "#3" and so on.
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
	// Fast path: a file name without "_" or "#" is the host's actual name, so there is no need to
	// compute the file names of what may be thousands of hosts.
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
