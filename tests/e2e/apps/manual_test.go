package apps

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// examples returns a manual page's code blocks in one language, with /locks replaced by d's mount
// point. It fails the test unless there are exactly count blocks.
func examples(t *testing.T, d *harness.Daemon, page, language string, count int) (blocks []string) {
	t.Helper()
	for _, code := range codeBlocks(readFile(t, top+"/"+page), language) {
		blocks = append(blocks, strings.ReplaceAll(code, "/locks/", d.LockMount+"/"))
	}
	if len(blocks) != count {
		t.Fatalf("%s has %d %s blocks, and the test knows %d", page, len(blocks), language, count)
	}
	return blocks
}

func codeBlocks(markdown, language string) (blocks []string) {
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(markdown, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

const manualPage = "cmd/manual/applications.md"

// These templates wrap the manual's examples into complete programs. Each defines a function named
// charge for the examples to call. That function prints three things: the key, whether the fencing
// token is nonzero, and the number of processes that hold the key's lock.
const (
	pythonProgram = `import os, unittest
order_id, self = "1234", unittest.TestCase()
def charge(key, fencing_token):
    print(key, str(fencing_token > 0).lower(), int(os.getxattr(os.environ["M"] + "/orders/" + key, "user.lockfs.holders")))
%s`
	nodeProgram = `import { execSync } from "node:child_process";
const orderId = "1234";
const charge = (key, token) => console.log(key, token > 0n, Number(execSync("getfattr --absolute-names --only-values -n user.lockfs.holders $M/orders/" + key)));
%s`
	goProgram = `package main
import ("context"; "fmt"; "os"; "syscall"; "time"; "github.com/lockfs/lockfs/fs/client")
func charge(_ context.Context, key string, token uint64) error {
	holders := make([]byte, 1)
	_, err := syscall.Getxattr(os.Getenv("M")+"/orders/"+key, "user.lockfs.holders", holders)
	fmt.Println(key, token > 0, string(holders))
	return err
}
func main() { if err := example(context.Background(), "1234"); err != nil { panic(err) } }
func example(ctx context.Context, orderID string) error {
%s}`
	rubyProgram = `%s
require "json"
JSON.parse(File.read(ARGV[0])).each do |v|
  with_lock(v["key"]) do |token|
    holders = IO.popen(["getfattr", "--absolute-names", "--only-values", "-n", "user.lockfs.holders", ENV["M"] + "/orders/" + v["name"]], &:read)
    abort "#{v}: token #{token}, holders #{holders}" unless token > 0 && holders == "1"
  end
end
begin
  with_lock("a") { IO.popen([ENV["BIN"], "revoke", ENV["M"] + "/orders/a"], &:read) }
rescue Errno::EIO
  puts "lost"
end
p Dir.children(ENV["M"] + "/orders") - ["a"]
`
	charged = "1234 true 1\n"
)

func TestManualExamples(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	d, dir := harness.Start(t, "lock"), t.TempDir()
	d.MustRunScript(t, fmt.Sprintf("cd %s && mkdir node_modules && ln -s %s/fs/node node_modules/lockfs", dir, top))
	run := func(command, file, program, want string) {
		t.Helper()
		writeFile(t, dir+"/"+file, program)
		if r := d.RunScript(t, command+" "+dir+"/"+file, 0); r.Code != 0 || r.Out != want {
			t.Errorf("%s\nexited with %d and printed %q, want %q", program, r.Code, r.Out, want)
		}
	}

	inPython := examples(t, d, manualPage, "python", 3)
	for i, outputs := range [][]string{{charged}, {"1\n", "2\n", "3\n"}, {""}} {
		for _, want := range outputs {
			run(python(), "example.py", fmt.Sprintf(pythonProgram, "import lockfs\n"+inPython[i]), want)
		}
	}
	inNode := examples(t, d, manualPage, "js", 1)[0]
	run("node", "example.mjs", fmt.Sprintf(nodeProgram, inNode), charged)
	run("go -C "+top+" run", "example.go", fmt.Sprintf(goProgram, examples(t, d, manualPage, "go", 1)[0]), charged)

	for readme, language := range map[string]string{"fs/python/README.md": "python", "fs/node/README.md": "js"} {
		want := codeBlocks(readFile(t, top+"/"+manualPage), language)[0]
		if got := codeBlocks(readFile(t, top+"/"+readme), language); len(got) == 0 || got[0] != want {
			t.Errorf("the first example in %s differs from the manual's", readme)
		}
	}
}

func TestRecipeForOtherLanguages(t *testing.T) {
	t.Parallel()
	needPrograms(t, "ruby")
	d, file := harness.Start(t, "lock"), t.TempDir()+"/recipe.rb"
	writeFile(t, file, fmt.Sprintf(rubyProgram, examples(t, d, manualPage, "ruby", 1)[0]))
	d.MustRunScript(t, "mkdir $M/orders && "+examples(t, d, manualPage, "sh", 1)[0])
	if out, want := d.MustRunScript(t, "ruby "+file+" "+vectorsPath()), "lost\n[]\n"; out != want {
		t.Errorf("the recipe printed %q, want %q", out, want)
	}
}

// TestDirectoryOfAnOrdinaryUser checks that an unprivileged user can lock keys in a directory that
// root has created for that user, as the manual recommends. That also works in a directory that the
// user may write, but not set up.
func TestDirectoryOfAnOrdinaryUser(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	// asUser is a command prefix that runs a command as an ordinary user. It grants
	// CAP_DAC_READ_SEARCH, so that the user can read the checkout and the interpreters wherever
	// they are.
	const asUser = "setpriv --reuid 1000 --regid 1000 --clear-groups --inh-caps +dac_read_search --ambient-caps +dac_read_search "
	if out, err := exec.Command("sh", "-c", asUser+"true").CombinedOutput(); err != nil {
		t.Skipf("cannot change the user: %s", out)
	}
	d.MustRunScript(t, "install -d -m 777 $M/of-root")
	for _, l := range languages(t) {
		d.MustRunScript(t, "install -d -o 1000 $M/"+l.name)
		for _, dir := range []string{"$M/" + l.name, "$M/of-root"} {
			d.MustRunScript(t, fmt.Sprintf(`%s%s lock %s a 60 / / && test -z "$(ls -A %[3]s)"`, asUser, l.client, dir))
		}
	}
}
