package ioc

import "time"

// Limits of one Update.
const (
	MaxUpdateFiles = 1024
	MaxUpdateSize  = 4 << 20 // size of the encoded Update, in bytes
)

// UpdateTTL is the longest that a user may hold EX on a sticky directory owned by someone else.
// Such a user is normally limited to PR, but needs EX to write several files atomically with an
// [Update]. The daemon therefore allows EX if Request.TTL is set and is at most UpdateTTL.
const UpdateTTL = 10 * time.Second

// Update atomically stores the values of several files in one directory. The descriptor must hold
// EX on the directory, for example through DIR/.lock or DIR@ex.
//
// CmdUpdate takes an encoded Update in pieces, just as CmdValueSet takes a value, and commits it
// with the last piece. On error, the reply's Offset is the 1-based position of the offending file,
// or 0 if no single file is at fault. The errors are:
//
//	ESTALE       a file's generation is not the expected one
//	EACCES       the lock is not EX, or the caller lacks permission to write or create a file
//	ENOTDIR      the descriptor does not refer to a directory
//	EISDIR       a name refers to a directory
//	EINVAL       a name appears twice, is invalid for a file (an alias, for example), or is in a
//	             directory of keys although no key maps to it
//	EPERM        a name is reserved, such as .lock, or the mount has the dlmfs view
//	EMLINK       two names refer to the same file
//	EFBIG        a value is too large
//	E2BIG        the whole Update is too large
//	EBUSY        a file is a member, or in its lock delay
//	EMEDIUMTYPE  the directory has user.lockfs.ephemeral=1, so the values would vanish
//	EIO          the lock is lost, or the commit timed out
//
// An Update whose commit timed out may still be applied later, but never partially.
type Update struct {
	// Perm is the permission bits for newly created files, at most 0777. The umask is not applied.
	Perm  uint32
	Files []FileUpdate
}

// FileUpdate is the part of an Update for one file.
type FileUpdate struct {
	Name             string
	SetsValue        bool // if false, the file's generation is only checked
	Value            []byte
	ChecksGeneration bool
	// Generation is the generation that the value must have if ChecksGeneration is set. It is 0 for
	// a file that is missing or has never been written.
	Generation uint64
}

// These constants describe the encoding of an Update: the sizes of the C structs lockfs_update and
// lockfs_update_file, and the flags in lockfs_update_file.
const (
	updateHead     = 8
	fileUpdateHead = 16

	setsValue        = 1 << 0
	checksGeneration = 1 << 1
)

// maxName is the length of the longest name that the encoding can express.
const maxName = 1<<16 - 1

// Encode returns the wire format of the update. A name longer than 65535 bytes is truncated, which
// still leaves it too long to be accepted.
func (u Update) Encode() []byte {
	b := order.AppendUint32(order.AppendUint32(nil, uint32(len(u.Files))), u.Perm)
	for _, f := range u.Files {
		var flags uint16
		if f.SetsValue {
			flags |= setsValue
		}
		if f.ChecksGeneration {
			flags |= checksGeneration
		}
		name := f.Name[:min(len(f.Name), maxName)]
		b = order.AppendUint32(order.AppendUint64(b, f.Generation), uint32(len(f.Value)))
		b = order.AppendUint16(order.AppendUint16(b, uint16(len(name))), flags)
		b = append(append(b, name...), f.Value...)
	}
	return b
}

// DecodeUpdate decodes and validates the result of Update.Encode. The decoded values share memory
// with b.
func DecodeUpdate(b []byte) (Update, error) {
	if len(b) < updateHead {
		return Update{}, malformed("update of %d bytes", len(b))
	}
	count := order.Uint32(b)
	u := Update{Perm: order.Uint32(b[4:])}
	for b = b[updateHead:]; len(b) >= fileUpdateHead; {
		size := uint64(order.Uint32(b[8:]))
		nameLen := uint64(order.Uint16(b[12:]))
		flags := order.Uint16(b[14:])
		f := FileUpdate{Generation: order.Uint64(b), SetsValue: flags&setsValue != 0, ChecksGeneration: flags&checksGeneration != 0}
		b = b[fileUpdateHead:]
		isTruncated := nameLen+size > uint64(len(b))
		hasUnknownFlags := flags&^(setsValue|checksGeneration) != 0
		hasStrayValue := size != 0 && !f.SetsValue
		hasStrayGeneration := f.Generation != 0 && !f.ChecksGeneration
		if isTruncated || hasUnknownFlags || hasStrayValue || hasStrayGeneration {
			return Update{}, malformed("file %d of an update", len(u.Files)+1)
		}
		f.Name = string(b[:nameLen])
		f.Value = b[nameLen : nameLen+size]
		b = b[nameLen+size:]
		u.Files = append(u.Files, f)
	}

	if len(b) > 0 || uint64(count) != uint64(len(u.Files)) || u.Perm > 0o777 {
		return Update{}, malformed("update of %d files with permissions %o has %d files and %d more bytes", count, u.Perm, len(u.Files), len(b))
	}
	return u, nil
}

// FileError is an error that one particular file of an Update has caused.
type FileError struct {
	Name string
	Err  error
}

func (e *FileError) Error() string { return e.Name + ": " + e.Err.Error() }

func (e *FileError) Unwrap() error { return e.Err }
