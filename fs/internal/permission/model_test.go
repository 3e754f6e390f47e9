package permission

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file restates the manual's rules with the letters that ls -l prints, so that it shares no bit
// arithmetic with the package.

const fileOwner, fileGroup = 1000, 50

var modelUsers = []struct {
	class    string
	uid, gid uint32
	groups   []uint32
}{
	{"root", 0, 0, nil},
	{"owner", fileOwner, 7, nil},
	{"owner", fileOwner, fileGroup, []uint32{fileGroup}},
	{"group", 7, fileGroup, nil},
	{"group", 7, 7, []uint32{8, fileGroup}},
	{"other", 7, 0, nil},
	{"other", fileGroup, fileOwner, []uint32{fileOwner}},
}

func lettersOf(perm uint32, class string) string {
	listed := fs.FileMode(perm).Perm().String()
	return map[string]string{"root": "rwx", "owner": listed[1:4], "group": listed[4:7], "other": listed[7:]}[class]
}

// lockLettersOf is like lettersOf, but only the owner may write-lock a sticky directory.
func lockLettersOf(n *state.Node, class string) string {
	letters := lettersOf(n.Perm, class)
	isGuest := class == "group" || class == "other"
	if n.Dir && n.Perm/0o1000%2 == 1 && isGuest {
		return strings.ReplaceAll(letters, "w", "-")
	}
	return letters
}

func setOf(letters string) (s Set) {
	if strings.Contains(letters, "r") {
		s += Read
	}
	if strings.Contains(letters, "w") {
		s += Write
	}
	return s
}

func TestEveryFileModeAgreesWithTheModel(t *testing.T) {
	for _, user := range modelUsers {
		checker := &Checker{GroupsOf: func(*lockd.Call) ([]uint32, error) { return user.groups, nil }}
		call := &lockd.Call{PID: 1, UID: user.uid, GID: user.gid}
		for perm := range uint32(0o10000) {
			expect := func(what string, got, want any) {
				if got != want {
					t.Fatalf("%s for %+v with the mode %04o = %v, want %v", what, user, perm, got, want)
				}
			}
			file := &state.Node{Perm: perm, UID: fileOwner, GID: fileGroup}
			dir := &state.Node{Perm: perm, UID: fileOwner, GID: fileGroup, Dir: true}
			for _, proven := range []string{"", "r", "w", "rw"} {
				expect("OnFile", checker.OnFile(call, file, setOf(proven)), setOf(lockLettersOf(file, user.class)+proven))
				expect("OnFile of a directory", checker.OnFile(call, dir, setOf(proven)), setOf(lockLettersOf(dir, user.class)+proven))
			}

			letters := lettersOf(perm, user.class)
			visibility := checker.VisibilityOf(call)
			expect("OnNode", visibility.User.OnNode(file), setOf(letters))
			expect("MayMakeFilesIn", checker.MayMakeFilesIn(call, dir), strings.Contains(letters, "w"))
			expect("MaySearch", checker.MaySearch(call, dir), strings.Contains(letters, "x"))
			expect("MayList", visibility.User.MayList(dir), hasLetters(letters, "rx"))
			mode := fs.FileMode(perm).String()
			isPublic := strings.Count(mode, "r") == 3 && strings.Count(mode, "x") == 3
			expect("public MayList", checker.PublicVisibility().User.MayList(dir), isPublic)
		}
	}
}

func hasLetters(letters, needed string) bool { return strings.Trim(needed, letters) == "" }

func TestEveryRequestAgreesWithTheModel(t *testing.T) {
	modeLetters := map[queue.Mode]string{queue.NL: "r", queue.CR: "r", queue.PR: "r", queue.CW: "w", queue.PW: "w", queue.EX: "w"}
	flagLetters := map[ioc.Flags]string{ioc.AltPR: "r", ioc.AltCW: "w", ioc.Persistent: "w"}
	for mode, modeLetter := range modeLetters {
		if ForMode(mode) != setOf(modeLetter) {
			t.Errorf("ForMode(%v) = %b, want %q", mode, ForMode(mode), modeLetter)
		}
		// Try all combinations of up to three flags. A shift by 32 yields no flag.
		for n := range 33 * 33 * 33 {
			var flags ioc.Flags
			needed := modeLetter
			for _, bit := range []int{n % 33, n / 33 % 33, n / 33 / 33} {
				flags |= 1 << bit
				needed += flagLetters[1<<bit]
			}
			for _, letters := range []string{"", "r", "w", "rw"} {
				if got := setOf(letters).Includes(ForRequest(mode, flags)); got != hasLetters(letters, needed) {
					t.Fatalf("%v with the flags %#x is allowed with %q = %v, but it needs %q", mode, uint32(flags), letters, got, needed)
				}
			}
		}
	}
}

func TestEveryAliasModeAgreesWithTheModel(t *testing.T) {
	for perm := range uint32(0o10000) {
		for _, needed := range []string{"r", "w", "rw"} {
			for _, class := range []string{"owner", "group", "other"} {
				want := "---"
				if hasLetters(lettersOf(perm, class), needed) {
					want = "rw-"
				}
				if got := lettersOf(AliasPerm(perm, setOf(needed)), class); got != want {
					t.Fatalf("an alias that needs %q of a file with the mode %04o gives %s %s, want %s", needed, perm, class, got, want)
				}
			}
		}
	}
}
