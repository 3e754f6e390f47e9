package controldir

import (
	"strconv"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// maxValuesText is the size limit of dir/.lock@nl,values. The manual's reference states it.
	maxValuesText = 16 << 20

	// These are the lengths of a line without its name and its data.
	shortestValueLine = len("value name= generation=1 valid=1 data=\n")
	typicalValueLine  = 96
)

// DirectoryValues returns the contents of dir/.lock@nl,values for a user. The manual's reference
// describes the format. For isSync, see lockd.MemberSearch.Find.
func (f *FS) DirectoryValues(c *lockd.Call, ino uint64, user permission.User, isSync bool) ([]byte, error) {
	c.ParkOnce()
	search := f.host.NewMemberSearch(ino)
	dir := search.View.Node(ino)
	switch {
	case dir == nil:
		return nil, state.NotFound
	case !dir.Dir:
		return nil, state.NotDir
	case !user.MayList(dir):
		return nil, syscall.EACCES
	}
	list, err := listValues(search.View, ino, user)
	if err != nil {
		return nil, err
	}

	// The text counts as client memory while it is built, so that concurrent opens cannot exceed the
	// user's limit. The open file then gets a charge of its own.
	ledger := f.host.Memory()
	charge := memory.Charge{UID: c.UID}
	defer ledger.Set(&charge, 0)
	expectedSize := min(list.contentBytes+(len(list.files)+1)*typicalValueLine, maxValuesText)
	if err := ledger.TrySet(&charge, expectedSize); err != nil {
		return nil, err
	}

	text := append(make([]byte, 0, expectedSize), "directory"...)
	text = append(appendNumber(text, " values=", uint64(len(list.files))), '\n')
	for i, member := range search.Find(c, list.files, isSync) {
		oldCapacity := cap(text)
		text = appendValueLine(text, search.View, list.names[i], list.files[i], member)
		if len(text) > maxValuesText {
			return nil, syscall.EFBIG
		}
		if cap(text) == oldCapacity {
			continue
		}
		if err := ledger.TrySet(&charge, cap(text)); err != nil {
			return nil, err
		}
	}
	return text, nil
}

// A valueList has the files of a directory that have a value, in the order of their names.
type valueList struct {
	names        []string
	files        []*state.Node
	contentBytes int // the length of all names and values, before escaping
}

// listValues lists the values that a user may read. It fails early if their text cannot fit.
func listValues(v *state.View, dir uint64, user permission.User) (list valueList, err error) {
	for name, n := range v.Entries(dir, "") {
		hasValue := !n.Dir && !n.Symlink && len(n.Value) > 0
		if !hasValue || !user.OnNode(n).Includes(permission.Read) {
			continue
		}
		list.names = append(list.names, name)
		list.files = append(list.files, n)
		list.contentBytes += len(name) + len(n.Value)
		if list.contentBytes+len(list.files)*shortestValueLine > maxValuesText {
			return valueList{}, syscall.EFBIG
		}
	}
	return list, nil
}

// appendValueLine does without keyValueWords, which would allocate several times for each of
// thousands of lines.
func appendValueLine(text []byte, v *state.View, name string, n *state.Node, member lockd.MemberProcess) []byte {
	text = appendString(text, "value name=", name)
	text = appendNumber(text, " generation=", v.Generation(n))
	if n.Invalid {
		text = append(text, " valid=0"...)
	} else {
		text = append(text, " valid=1"...)
	}
	if member.Token != 0 {
		text = appendString(text, " host=", member.Host)
		text = appendNumber(text, " pid=", uint64(member.PID))
		text = appendNumber(text, " token=", member.Token)
	}
	if member.IsAway {
		text = append(text, " away=1"...)
	}
	text = appendString(text, " data=", string(n.Value))
	return append(text, '\n')
}

func appendString(text []byte, prefix, value string) []byte {
	return notice.AppendEscaped(append(text, prefix...), value)
}

func appendNumber(text []byte, prefix string, value uint64) []byte {
	return strconv.AppendUint(append(text, prefix...), value, 10)
}
