package ioc

import "time"

// Limits of one Update.
const (
	MaxUpdateFiles = 1024
	MaxUpdateSize  = 4 << 20 // bytes of its encoding
)

// UpdateTTL is the longest time to live with which a user gets EX on a sticky directory of another
// user. Without a time to live it gets at most PR there.
const UpdateTTL = 10 * time.Second

// Update stores the values of several files of a directory, all or none. The descriptor is one of
// the directory (DIR/.lock, DIR@ex) and has a lock in EX.
//
// CmdUpdate takes the encoding of an Update in pieces, as CmdValueSet takes a value. The last piece
// commits it. If the error is due to one file, Offset is then the position of that file, from 1,
// else 0. The errors are
//
//	ESTALE            a file has another generation than its condition says
//	EACCES            the lock is not EX, or the caller may not write or make a file
//	ENOTDIR, EISDIR   the descriptor is not of a directory; a name is that of a directory
//	EINVAL, EPERM     a name comes twice, or no file can have it
//	EMLINK            two names lead to one file
//	EFBIG, E2BIG      a value is too large; the Update is
//	EBUSY             a file is in its lock delay
//	EOPNOTSUPP        the cluster has a format level below 3
//	EIO               the lock is lost, or no answer came: then all values may still be stored
type Update struct {
	// permission bits of the files that are made, at most 0777; the umask is not applied
	Perm  uint32
	Files []FileUpdate
}

// FileUpdate is the part of an Update for one file.
type FileUpdate struct {
	Name             string
	SetsValue        bool // false: only the condition counts
	Value            []byte
	ChecksGeneration bool
	// that the value must have; 0 for a file that is missing or was never written
	Generation uint64
}

// The sizes of struct lockfs_update and struct lockfs_update_file, and the flags of the latter.
const (
	updateHead     = 8
	fileUpdateHead = 16

	setsValue        = 1 << 0
	checksGeneration = 1 << 1
)

// maxName is the length of the longest name that the encoding can express.
const maxName = 1<<16 - 1

// Encode returns the encoding. A name of more than 65535 bytes is cut there, which leaves it too
// long for any file.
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

// DecodeUpdate reads an encoding. The values alias b.
func DecodeUpdate(b []byte) (Update, error) {
	if len(b) < updateHead {
		return Update{}, malformed("update of %d bytes", len(b))
	}
	count, u := order.Uint32(b), Update{Perm: order.Uint32(b[4:])}
	for b = b[updateHead:]; len(b) >= fileUpdateHead; {
		size, nameLen, flags := uint64(order.Uint32(b[8:])), uint64(order.Uint16(b[12:])), order.Uint16(b[14:])
		f := FileUpdate{Generation: order.Uint64(b), SetsValue: flags&setsValue != 0, ChecksGeneration: flags&checksGeneration != 0}
		b = b[fileUpdateHead:]
		if nameLen+size > uint64(len(b)) || flags&^(setsValue|checksGeneration) != 0 ||
			size != 0 && !f.SetsValue || f.Generation != 0 && !f.ChecksGeneration {
			return Update{}, malformed("file %d of an update", len(u.Files)+1)
		}
		f.Name, f.Value, b = string(b[:nameLen]), b[nameLen:nameLen+size], b[nameLen+size:]
		u.Files = append(u.Files, f)
	}
	if len(b) > 0 || uint64(count) != uint64(len(u.Files)) || u.Perm > 0o777 {
		return Update{}, malformed("update of %d files with permissions %o has %d files and %d more bytes", count, u.Perm, len(u.Files), len(b))
	}
	return u, nil
}

// FileError is an error of an Update that is due to one of its files.
type FileError struct {
	Name string
	Err  error
}

func (e *FileError) Error() string { return e.Name + ": " + e.Err.Error() }

func (e *FileError) Unwrap() error { return e.Err }
