package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/member"
)

// A memberFile is an open DIR/.lock@nl,member=ID/NAME.
type memberFile struct {
	writeOnlyFile
	mount        *core
	registration *member.File
}

// write relies on the kernel to send one WRITE at a time.
func (m *memberFile) write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if err := m.registration.Write(m.mount.channelCall(&in.InHeader), data); err != nil {
		return 0, status(err, treeCall)
	}
	return uint32(len(data)), fuse.OK
}

func (m *memberFile) fixedBytes() int { return fileBytes + m.registration.FixedBytes() }

func (m *memberFile) release(uint64) { m.registration.Release() }

func (m *memberFile) export(map[uint32]int) FileHandover {
	return FileHandover{Member: m.registration.Export()}
}

func (m *memberFile) resume() { m.registration.Resume() }
