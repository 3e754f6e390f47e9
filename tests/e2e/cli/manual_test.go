package cli

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestManual runs the console blocks of every manual page as a reader would type them, in one shell
// per page, and checks their output. In the expected output, … matches any text within a line.
// Unless a page runs `lockfs mount` itself, all three views are mounted for it. A Python or shell
// block that starts with a line such as "# job.py" is saved under that name first.
func TestManual(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	pages := manualPages(t, "../../..")
	if len(pages) < 5 {
		t.Fatalf("only %d pages with console blocks", len(pages))
	}
	for name, p := range pages {
		t.Run(name, func(t *testing.T) { t.Parallel(); runPage(t, p) })
	}
}

// stepLimit is the timeout for each example command in a manual page.
const stepLimit = time.Minute

// step is one command of a page, with its expected output.
type step struct {
	command string
	output  []string
}

// page holds the commands and example programs of one manual page.
type page struct {
	steps    []step
	programs map[string]string // file contents, by file name
}

// manualPages parses the Markdown files below dir, and returns those with console blocks, keyed by
// path.
func manualPages(t *testing.T, dir string) map[string]page {
	t.Helper()
	pages := map[string]page{}
	top := os.DirFS(dir)
	err := fs.WalkDir(top, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (path == "build" || path == ".git") {
			return fs.SkipDir
		}
		if filepath.Ext(path) != ".md" {
			return nil
		}
		text, err := fs.ReadFile(top, path)
		if steps := consoleSteps(string(text)); len(steps) > 0 {
			pages[path] = page{steps, namedPrograms(string(text))}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// consoleSteps returns the steps in the ```console blocks of a page.
func consoleSteps(page string) (steps []step) {
	in := false
	for line := range strings.Lines(page) {
		line = strings.TrimRight(line, "\r\n")
		command, isCommand := strings.CutPrefix(line, "$ ")
		switch {
		case strings.HasPrefix(line, "```"):
			in = line == "```console"
		case in && isCommand:
			steps = append(steps, step{command: command})
		case in && len(steps) > 0:
			last := &steps[len(steps)-1]
			last.output = append(last.output, line)
		}
	}
	return steps
}

// namedPrograms returns the ```python and ```sh blocks of a page that start with a file name
// comment, keyed by that name.
func namedPrograms(page string) map[string]string {
	programs := map[string]string{}
	for _, m := range regexp.MustCompile("(?ms)^```(?:python|sh)\n(# (\\w+\\.(?:py|sh))\n.*?)^```$").FindAllStringSubmatch(page, -1) {
		programs[m[2]] = m[1]
	}
	return programs
}

// readCommands is a shell script that runs NUL-terminated commands from descriptor 3, and prints a
// NUL after the output of each.
const readCommands = `while IFS= read -r -d '' -u 3 command; do eval "$command" 3<&-; printf '\0'; done`

func runPage(t *testing.T, p page) {
	steps := p.steps
	for _, s := range steps {
		fixture.NeedProgramsOf(t, s.command)
	}
	for _, text := range p.programs {
		fixture.NeedProgramsOf(t, text)
	}
	bin := publicBinary(t)
	mounts := filepath.Join(bin, "mounts")
	d := &daemon{dir: t.TempDir(), mounts: mounts, path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	work := harness.TempDir(t)

	net := fmt.Sprintf("127.%d.%d.", 64+rand.IntN(128), rand.IntN(256))
	here := strings.NewReplacer("/locks/", d.point("lock")+"/", "/locks ", d.point("lock")+" ", "/posix", d.point("posix"), "/dlmfs", d.point("dlmfs"), "127.0.0.", net)
	env := []string{"PATH=" + d.path, "HOME=" + work, "LOCKFS_DATA_DIR=" + d.data(), "LOCKFS_BIND=" + net + "9:7420", "LOCKFS_LOG_LEVEL=error"}
	if types(steps, "lockfs mount ") {
		if err := os.MkdirAll(mounts, 0o755); err != nil {
			t.Fatal(err)
		}
	} else {
		if err := d.start(nil); err != nil {
			t.Fatal(err)
		}
		env = append(env, "LOCKFS_MOUNT="+d.point("lock"))
	}

	for name, text := range p.programs {
		if err := os.WriteFile(filepath.Join(work, name), []byte(here.Replace(text)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	commands, input, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	sh := exec.Command("bash", "-c", readCommands)
	sh.Dir, sh.ExtraFiles = work, []*os.File{commands}
	sh.Env = append(os.Environ(), env...)
	out := &pageOutput{changed: make(chan struct{}, 1)}
	sh.Stdout, sh.Stderr = out, out
	if err := sh.Start(); err != nil {
		t.Fatal(err)
	}
	commands.Close()
	t.Cleanup(func() {
		input.Close()
		d.kill()
		unmountBelow(t, work)
		if err := sh.Wait(); err != nil {
			t.Errorf("the page's shell exited with %v, want success", err)
		}
	})

	want := ""
	for i, s := range steps {
		if _, err := io.WriteString(input, here.Replace(s.command+" ")+"\x00"); err != nil {
			t.Fatal(err)
		}
		for _, line := range s.output {
			want += strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "\n"
		}
		// Like a person, wait for the expected output before typing the next command.
		got, ok := out.wait(i+1, regexp.MustCompile("^"+want+"$"), func(text string) string {
			if !waitNotice.MatchString(shown(steps)) {
				text = waitNotice.ReplaceAllString(text, "")
			}
			if !victimNotice.MatchString(shown(steps)) {
				text = victimNotice.ReplaceAllString(text, "")
			}
			return strings.NewReplacer(d.point("lock"), "/locks", d.point("posix"), "/posix", d.point("dlmfs"), "/dlmfs", net, "127.0.0.").Replace(text)
		})
		if !ok {
			t.Fatalf("after `%s` there is\n%s\nand should be\n%s", s.command, got, shown(steps[:i+1]))
		}
	}
}

// waitNotice matches what a command prints after it has waited for a second. On a busy machine, any
// request can take that long.
var waitNotice = regexp.MustCompile(`(?m)^lockfs: .*: waiting for .*\n`)

// The types function reports whether any of a manual page's example commands starts with the given
// text.
func types(steps []step, command string) bool {
	for _, s := range steps {
		if strings.HasPrefix(s.command, command) {
			return true
		}
	}
	return false
}

func shown(steps []step) string {
	var b strings.Builder
	for _, s := range steps {
		for _, line := range s.output {
			b.WriteString(line + "\n")
		}
	}
	return b.String()
}

// pageOutput is what the commands of a page have printed so far.
type pageOutput struct {
	mu      sync.Mutex
	text    []byte // guarded by mu
	ended   int    // number of finished commands; guarded by mu
	changed chan struct{}
}

func (o *pageOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	o.ended += bytes.Count(p, []byte{0})
	o.text = append(o.text, bytes.ReplaceAll(p, []byte{0}, nil)...)
	o.mu.Unlock()
	select {
	case o.changed <- struct{}{}:
	default:
	}
	return len(p), nil
}

// wait waits until the given number of commands have finished and their output matches the expected
// pattern. The callback normalizes the output before it is matched. wait gives up after stepLimit.
func (o *pageOutput) wait(commands int, want *regexp.Regexp, plain func(string) string) (got string, ok bool) {
	late := time.After(stepLimit)
	for {
		o.mu.Lock()
		ended := o.ended
		got = plain(string(o.text))
		o.mu.Unlock()
		if ended >= commands && want.MatchString(got) {
			return got, true
		}
		select {
		case <-o.changed:
		case <-late:
			return got, false
		}
	}
}

// unmountBelow unmounts anything that the examples in a manual page left mounted below dir.
func unmountBelow(t *testing.T, dir string) {
	t.Helper()
	file, err := os.Open("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		if point := strings.Fields(lines.Text())[1]; strings.HasPrefix(point, dir+"/") {
			if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
				t.Errorf("unmount %s: %v", point, err)
			}
		}
	}
}

// victimNotice matches the lines in which why and revoke name the fence's victims. A page need not show
// them, because the fence spares a reader's interactive shell, but not the one that types the page here.
var victimNotice = regexp.MustCompile(`(?m)^(losing the lock would terminate|lockfs: revoke .*: the next holder starts after) .*\n`)
