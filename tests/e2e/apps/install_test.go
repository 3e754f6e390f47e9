package apps

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// installShell returns a shell in a temporary directory, where ./lockfs is a git repository with a
// copy of the Python and Node.js packages. The tests build from this copy so that they leave no
// files in the checkout.
func installShell(t *testing.T) *harness.Shell {
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("cd " + t.TempDir() + " && git init -q lockfs && mkdir lockfs/fs && cp -r " + top + "/fs/{python,node} lockfs/fs")
	shell.MustRun("git -C lockfs add . && git -C lockfs -c user.name=test -c user.email=test@example.com commit -qm packages")
	return shell
}

func TestPythonPackageInstalls(t *testing.T) {
	t.Parallel()
	const python = "/usr/bin/python3" // the interpreter for which apt installs these modules
	if err := exec.Command(python, "-c", "import setuptools, wheel, pip").Run(); err != nil {
		t.Skip("needs Python with pip, setuptools and wheel")
	}

	shell := installShell(t)
	pip := func(command, arguments string) {
		shell.MustRun(python + " -m pip " + command + " --quiet --no-index --no-cache-dir --no-build-isolation " + arguments)
	}
	pip("install", `--target from-git "git+file://$PWD/lockfs#subdirectory=fs/python"`)
	pip("wheel", "./lockfs/fs/python")
	pip("install", "--target from-wheel lockfs-*-py3-none-any.whl")

	shell.MustRun("rm -rf lockfs")
	for _, target := range []string{"from-git", "from-wheel"} {
		shell.MustRun("ls " + target + "/lockfs/py.typed && find " + target + " -name LICENSE | grep .")
		out := shell.MustRun("PYTHONPATH=" + target + " " + python + " " + top + "/tests/e2e/apps/python/client.py sync lock $M/orders a 60 / /")
		if want := "ready\nheld\nreleased\n"; out != want {
			t.Errorf("with the package %s, the client printed %q, want %q", target, out, want)
		}
	}
}

// TestNodePackageInstalls checks that the Node.js package can be installed as the manual describes.
// It has to be packed first, because npm cannot install from a subdirectory of a git URL.
func TestNodePackageInstalls(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node", "npm")
	shell := installShell(t)
	shell.MustRun("export npm_config_offline=true npm_config_audit=false npm_config_update_notifier=false npm_config_cache=$PWD/cache")
	shell.MustRun(`echo {} >package.json && npm install "$(npm pack ./lockfs/fs/node)" && rm -rf lockfs`)
	if got, want := shell.MustRun("echo $(ls node_modules/lockfs)"), "LICENSE README.md index.d.ts lib lockfs.js package.json\n"; got != want {
		t.Errorf("the package contains %q, want %q", got, want)
	}
	const use = `new Locks(process.env.M + "/orders").using("a", ({ token }) => console.log(token > 0n))`
	for _, program := range []string{
		`-e 'const { Locks } = require("lockfs"); ` + use + `'`,
		`--input-type=module -e 'import { Locks } from "lockfs"; ` + use + `'`,
	} {
		if out := shell.MustRun("node " + program); out != "true\n" {
			t.Errorf("node %s printed %q, want true", program, out)
		}
	}
}

func TestPackagesHaveTheProgramsVersionAndLicense(t *testing.T) {
	out, err := exec.Command(harness.Binary(), "--version").Output()
	if err != nil {
		t.Fatal(err)
	}
	version := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(string(out))
	var node struct{ Version string }
	if err := json.Unmarshal([]byte(readFile(t, top+"/fs/node/package.json")), &node); err != nil || node.Version != version {
		t.Errorf("fs/node/package.json has version %q (%v), want %q", node.Version, err, version)
	}
	if !strings.Contains(readFile(t, top+"/fs/python/pyproject.toml"), "\nversion = \""+version+"\"\n") {
		t.Errorf("fs/python/pyproject.toml does not have version %q", version)
	}
	for _, dir := range []string{"/fs/python", "/fs/node"} {
		if readFile(t, top+dir+"/LICENSE") != readFile(t, top+"/LICENSE") {
			t.Errorf("%s/LICENSE differs from the project's", dir)
		}
	}
}
