// Package released builds past releases of lockfs, for tests that run them alongside the current
// version. The sources come from this checkout's git history. Each release is built with its own
// go.mod, so that a mixed cluster also mixes the versions of raft and serf, as a real one does.
package released

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// A Version is a past release. Its stored data must open, so each has fixtures.
type Version struct {
	Name   string
	Level  uint32 // newest format level that the release supports
	commit string
}

// The past releases of lockfs.
var (
	V01  = Version{Name: "0.1", Level: 1, commit: "2620714c47979eda3e4e92de91129873a85f590c"}
	V02  = Version{Name: "0.2", Level: 2, commit: "3864c2886658f17d4468662775d0788e85595e9c"}
	V03  = Version{Name: "0.3", Level: 3, commit: "35918027f20fb16d475dd489ffb05072b082993d"}
	V04  = Version{Name: "0.4", Level: 4, commit: "80f718877719d4d1b2131cff6c7704f2ebb705d2"}
	V05  = Version{Name: "0.5", Level: 4, commit: "245904e47c793e033d9377ac04b28e32c9c4de81"}
	V06  = Version{Name: "0.6", Level: 5, commit: "aa91b6bde01d48a64b10196aa298e08ac41adf94"}
	V07  = Version{Name: "0.7", Level: 5, commit: "6a6dc58c30b97217fd43f7591b47f191bb613ce2"}
	V08  = Version{Name: "0.8", Level: 5, commit: "608a6e70c28e846697c757faaf0ec5aafd3cb4f3"}
	V09  = Version{Name: "0.9", Level: 5, commit: "cd6fb67118fd27e7791957553c11b697baeae5a6"}
	V010 = Version{Name: "0.10", Level: 5, commit: "1725b5fd0bf967cea867a2c447853bc3d9dc63d5"}
	V011 = Version{Name: "0.11", Level: 5, commit: "a900a67379dad272af6236c1ae92823680a7e8b2"}
	V012 = Version{Name: "0.12", Level: 5, commit: "0b52e67d6623622bcdc271e615e2b24d6e2a40a8"}
	V013 = Version{Name: "0.13", Level: 6, commit: "39701b5385f6949670ff6d14d0af1d2f0b062c8a"}

	All = []Version{V01, V02, V03, V04, V05, V06, V07, V08, V09, V010, V011, V012, V013} // oldest first
	// Last is the only release that may run next to this version.
	Last = All[len(All)-1]
	// TooOld is the newest release that this version refuses to run next to.
	TooOld = All[len(All)-2]
)

// BuildProgram builds the release's lockfs binary and returns its path, which is valid until the
// end of the test.
func (v Version) BuildProgram(t testing.TB) string {
	t.Helper()
	return buildOnce(v.Name, func() string { return build(t, v.sources(t), "./cmd/lockfs") })
}

// BuildMain builds a main package from the given files of the current tree, but against the
// release's packages. The edits are applied to the release's sources first. BuildMain returns the
// path of the binary, which is removed at the end of the test.
func (v Version) BuildMain(t testing.TB, files []string, edits ...Edit) string {
	t.Helper()
	dir := v.sources(t)
	for _, file := range files {
		copyFile(t, file, filepath.Join(dir, filepath.Base(file)))
	}
	for _, e := range edits {
		e.Apply(t, dir)
	}
	return build(t, dir, ".")
}

// Checkout extracts the release's files that match the given git pathspecs into a temporary
// directory, and returns that directory. It skips the test if the release's commit is missing, as
// in a shallow clone.
func (v Version) Checkout(t testing.TB, patterns ...string) string {
	t.Helper()
	skipUnlessAskedFor(t)
	top, dir := filepath.Dir(mustRun(t, ".", "go", "env", "GOMOD")), t.TempDir()
	if _, err := run(top, "git", "cat-file", "-e", v.commit+"^{commit}"); err != nil {
		t.Skip("needs the git history, to build earlier releases; use a full clone, or run git fetch --unshallow")
	}
	archive := filepath.Join(dir, "released.tar")
	mustRun(t, top, "git", append([]string{"archive", "-o", archive, v.commit}, patterns...)...)
	mustRun(t, dir, "tar", "-xf", archive)
	return dir
}

// An Edit replaces the text Old with New in a source file. Old must occur there exactly once.
type Edit struct{ File, Old, New string }

// Apply edits the file in the tree at dir.
func (e Edit) Apply(t testing.TB, dir string) {
	t.Helper()
	path := filepath.Join(dir, e.File)
	text, err := os.ReadFile(path)
	if err != nil || strings.Count(string(text), e.Old) != 1 {
		t.Fatalf("%s must have %q once (%v)", e.File, e.Old, err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(text), e.Old, e.New, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// BuildFaulty builds the current lockfs binary with a deliberate bug, and returns the binary's
// path. Creating a file or directory named "fatal" makes the state machine panic with the message
// "planted".
func BuildFaulty(t testing.TB) string {
	t.Helper()
	return buildOnce("faulty", func() string { return buildFaulty(t) })
}

// buildOnce builds a binary with the given function and returns its path. If LOCKFS_TEST_PROGRAMS
// names a directory for sharing binaries, it reuses one that another test has already built there.
// Without this, every test would link the binary again, because the go command caches only the
// compiled packages.
func buildOnce(name string, build func() string) string {
	dir := os.Getenv("LOCKFS_TEST_PROGRAMS")
	if dir == "" {
		return build()
	}
	shared := filepath.Join(dir, "released-"+name)
	if _, err := os.Stat(shared); err == nil {
		return shared
	}
	program := build()
	_ = os.Link(program, shared) // if this fails, the next test builds its own
	return program
}

func buildFaulty(t testing.TB) string {
	t.Helper()
	skipUnlessAskedFor(t)
	top, dir := filepath.Dir(mustRun(t, ".", "go", "env", "GOMOD")), t.TempDir()
	mustRun(t, top, "cp", "-r", "cluster", "cmd", "fs", "lockd", "go.mod", "go.sum", dir)
	Edit{
		File: "lockd/state/apply.go", Old: "s.makeNode(op.Make, done)",
		New: `s.makeNode(op.Make, done); if string(op.Make.Name) == "fatal" { panic("planted") }`,
	}.Apply(t, dir)
	return build(t, dir, "./cmd/lockfs")
}

func skipUnlessAskedFor(t testing.TB) {
	t.Helper()
	if !effort.IncludesSlowTests() {
		t.Skip("needs -run, because it builds another version; make test-all runs it if its name starts with TestReleasedVersion")
	}
}

// sources extracts the release's sources into a temporary directory, and returns the directory.
func (v Version) sources(t testing.TB) string {
	t.Helper()
	return v.Checkout(t, "cluster", "cmd", "fs", "lockd", "go.mod", "go.sum")
}

// build builds a main package from the sources in dir, and returns the path of the binary.
//
// A package's directory is part of its key in Go's build cache. The sources are therefore copied to
// a fixed place, so that later runs reuse the compiled packages. -trimpath would do that too, but
// would compile all libraries a second time.
func build(t testing.TB, dir, main string) string {
	t.Helper()
	workspace := lockWorkspace(t)
	defer workspace.Close()

	sources := filepath.Join(workspace.Name(), "sources")
	fixture.Must(t, os.RemoveAll(sources)) // in case an earlier build was interrupted
	defer os.RemoveAll(sources)
	mustRun(t, ".", "cp", "-r", dir, sources)

	program := filepath.Join(dir, "released")
	mustRun(t, sources, "go", "build", "-buildvcs=false", "-mod=readonly", "-ldflags=-s -w", "-o", program, main)
	return program
}

// lockWorkspace opens and locks the directory in which all tests of this user build releases. Close
// the returned file to unlock it.
func lockWorkspace(t testing.TB) *os.File {
	t.Helper()
	cache, err := os.UserCacheDir()
	fixture.Must(t, err)
	path := filepath.Join(cache, "lockfs-tests")
	fixture.Must(t, os.MkdirAll(path, 0o700))
	workspace, err := os.Open(path)
	fixture.Must(t, err)
	fixture.Must(t, unix.Flock(int(workspace.Fd()), unix.LOCK_EX))
	return workspace
}

func copyFile(t testing.TB, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// run runs a command, and returns its trimmed output.
func run(dir, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func mustRun(t testing.TB, dir, name string, args ...string) string {
	t.Helper()
	out, err := run(dir, name, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}
