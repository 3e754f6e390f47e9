package values

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// This file generates commands for disk_comparison_test.go. A command is a body, which prints
// something, and a launcher, which sends that to the file $FILE.

// A launcher is a command line for sh. $BODY is the body's text, and $SCRIPT is a file that has it.
type launcher struct {
	line string
	// hidesStatus means that the body's exit status is known only to a process that closes the file
	// before it exits, so that a kill may be taken for that of a helper.
	hidesStatus bool
	isPiped     bool // the body prints into a pipe
}

func shellLaunchers(shells ...string) (launchers []launcher) {
	forms := []launcher{
		{line: `sh $SCRIPT >$FILE; exit $?`},
		{line: `sh $SCRIPT >$FILE & wait $!`},
		{line: `timeout 600 sh $SCRIPT >$FILE; exit $?`, hidesStatus: true},
		{line: `(eval "$BODY") >$FILE; exit $?`},
		{line: `exec >$FILE; eval "$BODY"`},
		{line: `sh $SCRIPT | cat >$FILE; exit $?`, isPiped: true},
		{line: `{ eval "$BODY"; } >$FILE; exit $?`, hidesStatus: true},
		{line: `generate() { eval "$BODY"; }; generate >$FILE; exit $?`, hidesStatus: true},
	}
	for _, shell := range shells {
		for _, form := range forms {
			form.line = shell + " -c '" + form.line + "'"
			launchers = append(launchers, form)
		}
	}
	return launchers
}

func pythonLaunchers() (launchers []launcher) {
	for _, statements := range []string{
		`with open(path, "w") as file: status = subprocess.call(command, stdout=file)`,
		`status = subprocess.call(command, stdout=os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC))`,
		`with open(path, "w") as file: child = subprocess.Popen(command, stdout=file)
status = child.wait()`,
		`spare = [os.dup(0) for _ in range(500)]
with open(path, "w") as file: child = subprocess.Popen(command, stdout=file)
status = child.wait()`,
		`with open(path, "w") as file:
    other = subprocess.Popen("cat", stdin=subprocess.PIPE)
    child = subprocess.Popen(command, stdout=file)
status = child.wait()`,
		`with open(path, "w") as file: child = os.fork() or (os.dup2(file.fileno(), 1), os.execvp("sh", command))
status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])`,
	} {
		launchers = append(launchers, launcher{line: `python3 -S -c 'import os, subprocess, sys
path, command = os.environ["FILE"], ["sh", os.environ["SCRIPT"]]
` + statements + `
sys.exit(status if status >= 0 else 128 - status)'`})
	}
	return launchers
}

func nodeLaunchers() (launchers []launcher) {
	for _, statements := range []string{
		`const result = spawnSync("sh", [env.SCRIPT], options); fs.closeSync(fd); end(result.status)`,
		`spawn("sh", [env.SCRIPT], options).on("exit", end); fs.closeSync(fd)`,
	} {
		launchers = append(launchers, launcher{line: `node -e 'const fs = require("fs"), { spawn, spawnSync } = require("child_process");
const { env } = process, fd = fs.openSync(env.FILE, "w"), options = { stdio: [0, fd, 2] };
const end = (status) => process.exit(status ?? 137); ` + statements + `'`})
	}
	return launchers
}

// A command pauses once, and waits for the test.
type command struct {
	launcher
	body        string
	killsWriter bool // a process that has printed is killed, but the body goes on
	isNewFile   bool
}

const (
	pauseStep  = `echo >$TMP/paused; read -r answer <$TMP/resume`
	startStep  = `sh -c '%s echo $$ >$TMP/started; exec sleep 600' & read -r helper <$TMP/started`
	stopStep   = `kill $helper; wait $helper || true`
	serverStep = `sh -c 'echo $$ >$TMP/started; exec sleep 600' & read -r server <$TMP/started; echo $server >$TMP/server`
)

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func generateCommand(random *rand.Rand, launchers []launcher) command {
	c := command{launcher: pick(random, launchers...), isNewFile: random.IntN(4) == 0}
	printer := func() string {
		return fmt.Sprintf(pick(random, "echo %d", "env echo %d", "(echo %d)", "echo %d | cat"), random.IntN(1000))
	}

	// If a group's only output, or its last, comes from a child that is killed, that child counts as
	// the command. So somebody else prints at the start, and after each writer that is killed.
	steps := []string{printer()}
	for range random.IntN(4) {
		switch random.IntN(7) {
		case 0:
			steps = append(steps, fmt.Sprintf(startStep, ""), stopStep)
		case 1:
			steps = append(steps, fmt.Sprintf(startStep, "echo helper;"), printer(), stopStep)
			c.killsWriter = true
		case 2:
			steps = append(steps, `sh -c 'echo half; kill -KILL $$' || `+printer())
			c.killsWriter = true
		case 3:
			steps = append(steps, `timeout 0.01 sleep 600 || true`)
		case 4:
			steps = append(steps, `ignored=$(env echo captured); env echo hidden >/dev/null`)
		default:
			steps = append(steps, printer())
		}
	}

	endings := []string{"true", printer(), `sh -c 'exit 3'`, `sh -c 'kill -KILL $PPID'; true`, `sh -c 'echo half; kill -TERM $$'`}
	if !c.isPiped { // a pipeline would wait for the server, on a disk too
		endings = append(endings, serverStep)
	}
	c.body = strings.Join(append(steps, pauseStep, pick(random, endings...)), "\n")
	c.killsWriter = c.killsWriter && !c.isPiped
	return c
}
