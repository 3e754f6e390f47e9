// Package jvm compiles Java test programs together with the package in fs/java, and runs them.
//
// It uses the JDK that JAVA_HOME names, and otherwise the one on the PATH. The classes are kept in
// build/java-classes, under a hash of the JDK and the sources, so that all tests of a run share one
// compilation.
package jvm

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// oldestVersion is the oldest Java that the package supports.
const oldestVersion = 17

var (
	compilerFlags = []string{"--release", strconv.Itoa(oldestVersion), "-encoding", "UTF-8", "-Xlint:all", "-Werror"}

	// runtimeFlags make a JVM start quickly and stay small, because tests run many side by side.
	runtimeFlags = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xms16m"}

	versionPattern = regexp.MustCompile(`(?m)^javac (\d+).*`)

	// compilerMu keeps parallel tests from compiling the same sources at the same time.
	compilerMu sync.Mutex
)

// A JDK is an installation of Java.
type JDK struct {
	Version int // such as 17
	release string
}

// Need returns the JDK under test. It skips the test if there is none that the package supports.
func Need(t testing.TB) JDK {
	t.Helper()
	jdk, err := findJDK()
	if err != nil {
		t.Skipf("needs a JDK of version %d or later, in JAVA_HOME or on the PATH (%v)", oldestVersion, err)
	}
	return jdk
}

var findJDK = sync.OnceValues(func() (JDK, error) {
	var jdk JDK
	out, err := exec.Command(jdk.Tool("javac"), "-version").CombinedOutput()
	if err != nil {
		return jdk, err
	}
	match := versionPattern.FindStringSubmatch(string(out))
	if match == nil {
		return jdk, fmt.Errorf("javac -version printed %q", out)
	}
	jdk.release = match[0]
	jdk.Version, err = strconv.Atoi(match[1])
	if err == nil && jdk.Version < oldestVersion {
		err = fmt.Errorf("found %s", jdk.release)
	}
	return jdk, err
})

// Tool returns the command for one of the JDK's programs, such as javac or jar.
func (JDK) Tool(name string) string {
	if home := os.Getenv("JAVA_HOME"); home != "" {
		return filepath.Join(home, "bin", name)
	}
	return name
}

// Classes are compiled test programs, and the package.
type Classes struct {
	JDK JDK
	Dir string // the class path
}

// Compile compiles the Java files below dir, and the package. Any warning fails the test. Without a
// JDK, it skips the test.
func Compile(t testing.TB, dir string) Classes {
	t.Helper()
	jdk := Need(t)
	compilerMu.Lock()
	defer compilerMu.Unlock()

	top := findCheckout(t)
	sources := slices.Concat(listSources(t, filepath.Join(top, "fs/java/src/main")), listSources(t, dir))
	cache := filepath.Join(top, "build/java-classes")
	classes := Classes{JDK: jdk, Dir: filepath.Join(cache, hashInputs(t, jdk, sources))}
	if isDirectory(classes.Dir) {
		return classes
	}

	// The rename keeps the tests of another package from seeing half of the classes.
	fixture.Must(t, os.MkdirAll(cache, 0o755))
	unfinished, err := os.MkdirTemp(cache, "unfinished")
	fixture.Must(t, err)
	defer os.RemoveAll(unfinished)
	fixture.Must(t, os.Chmod(unfinished, 0o755)) // other users run the programs too
	args := slices.Concat([]string{"-J-XX:TieredStopAtLevel=1", "-d", unfinished}, compilerFlags, sources)
	if out, err := exec.Command(jdk.Tool("javac"), args...).CombinedOutput(); err != nil {
		t.Fatalf("compile fs/java and %s: %v\n%s", dir, err, out)
	}
	if err := os.Rename(unfinished, classes.Dir); err != nil && !isDirectory(classes.Dir) {
		t.Fatal(err)
	}
	return classes
}

// Command returns the command that runs a main class.
func (c Classes) Command(mainClass string) []string {
	return slices.Concat([]string{c.JDK.Tool("java")}, runtimeFlags, []string{"-cp", c.Dir, mainClass})
}

// ShellCommand is like Command, for a shell.
func (c Classes) ShellCommand(mainClass string) string {
	return strings.Join(c.Command(mainClass), " ")
}

// findCheckout returns the closest directory above the test's that has a go.mod.
func findCheckout(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	fixture.Must(t, err)
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run in a checkout")
	return ""
}

// listSources leaves out module-info.java, because the test programs are not part of the module.
func listSources(t testing.TB, dir string) (sources []string) {
	t.Helper()
	fixture.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".java" && filepath.Base(path) != "module-info.java" {
			sources = append(sources, path)
		}
		return err
	}))
	return sources
}

func hashInputs(t testing.TB, jdk JDK, sources []string) string {
	t.Helper()
	inputs := fmt.Appendln(nil, jdk.release, compilerFlags)
	for _, source := range sources {
		text, err := os.ReadFile(source)
		fixture.Must(t, err)
		inputs = fmt.Appendln(inputs, filepath.Base(source), len(text))
		inputs = append(inputs, text...)
	}
	sum := sha256.Sum256(inputs)
	return fmt.Sprintf("%x", sum[:8])
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
