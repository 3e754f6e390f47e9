package harness

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/effort"
)

// binaryEnv is the environment variable that holds the path of the lockfs binary under test.
const binaryEnv = "LOCKFS_TEST_BINARY"

// Binary returns the path of the lockfs binary under test. See [Main].
func Binary() string { return os.Getenv(binaryEnv) }

// Program is the main function of a client process, a helper that a test runs against a mount. It
// returns the exit code.
type Program func(args []string) int

// Main implements a package's TestMain. It builds the lockfs binary, unless LOCKFS_TEST_BINARY is
// set, and runs the tests in namespaces of their own; see [EnterNamespaces]. Without -run, it runs
// none; see [effort.IncludesSlowTests].
//
// If the test binary was re-executed as a child process, Main instead acts as a daemon (see
// [StartHosts]) or runs a client from the programs map. In the harness's shells, the variable $C
// holds the command that re-executes the binary as a client:
//
//	$C NAME ARGUMENT…
func Main(m *testing.M, programs map[string]Program) {
	if mounts := os.Getenv(mountsEnv); mounts != "" {
		os.Exit(runDaemon(strings.Split(mounts, ";")))
	}
	if isClient() {
		program, ok := programs[os.Args[2]]
		if !ok {
			fmt.Fprintf(os.Stderr, "no client program %q\n", os.Args[2])
			os.Exit(127)
		}
		os.Exit(program(os.Args[3:]))
	}

	flag.Parse()
	if !effort.IncludesSlowTests() && flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(runNoTests(m))
	}
	EnterNamespaces()

	// SIGINT is ignored if a script started the tests with &. Installing a handler restores the
	// signal's default action in child processes.
	if signal.Ignored(syscall.SIGINT) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGINT)
	}

	syscall.Umask(0o022) // tests compare file modes, and share files with other users
	scaleSessionTTL()
	if Binary() != "" {
		os.Exit(runTests(m))
	}

	dir, err := os.MkdirTemp("", "lockfs-built")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := buildAndRunTests(m, dir)
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// runNoTests makes go test report "no tests to run", so that nobody takes the result for a pass.
func runNoTests(m *testing.M) int {
	fmt.Println("to run these end-to-end tests, use make test-all, or pass -run . or a narrower pattern")
	if err := flag.Set("test.run", "^$"); err != nil {
		exitWith(err)
	}
	return m.Run()
}

// buildAndRunTests builds the lockfs binary in dir, runs the tests and returns their exit code.
func buildAndRunTests(m *testing.M, dir string) int {
	if err := os.Chmod(dir, 0o755); err != nil { // other users run the program too
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	binary := filepath.Join(dir, "lockfs")
	if out, err := exec.Command("go", "build", "-o", binary, "github.com/lockfs/lockfs/cmd/lockfs").CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "go build: %v\n%s", err, out)
		return 1
	}
	if err := os.Setenv(binaryEnv, binary); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return runTests(m)
}

// isClient reports whether the test binary was re-executed to run a client program; see [Main].
func isClient() bool { return len(os.Args) > 2 && os.Args[1] == "client" }

// parallelTests is the default for -parallel. It exceeds the CPU count of a small machine because
// most of these tests spend their time waiting for a lease, a timeout or another process.
const parallelTests = "4"

// runTests runs the tests and returns their exit code. On an emulated machine (see timeScale),
// tests run one at a time by default.
func runTests(m *testing.M) int {
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		n := parallelTests
		if timeScale > 1 {
			n = "1"
		}
		if err := flag.Set("test.parallel", n); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	return m.Run()
}
