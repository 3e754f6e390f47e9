package harness

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mvdan.cc/sh/v3/syntax"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// A statementChecker fails a test if a shell statement fails and nothing looks at its exit code.
//
// A script's exit code is only that of its last statement, so `test -e a; rm b` checks nothing.
// Neither `set -e` nor an ERR trap is enough, because both ignore `a && b; c` and `! a; b`. The
// checker therefore inserts a check after each statement.
//
// A statement may fail if it is a condition, if it runs in the background, or if the next statement
// reads $?. Otherwise write `|| true` where a failure is expected. Scripts in quotes, as for
// `sh -c`, are not checked.
type statementChecker struct {
	t testing.TB
	// failures is the file to which the checks append. Standard error would not do, because scripts
	// redirect it.
	failures string
}

func newStatementChecker(t testing.TB) *statementChecker {
	t.Helper()
	file, err := os.CreateTemp("", "lockfs-statements")
	fixture.Must(t, err)
	defer file.Close()
	t.Cleanup(func() { _ = os.Remove(file.Name()) })
	fixture.Must(t, file.Chmod(0o666)) // shells also run as other users
	return &statementChecker{t: t, failures: file.Name()}
}

// addChecks returns the script with the checks inserted. Line numbers stay the same.
func (c *statementChecker) addChecks(script string) string {
	c.t.Helper()
	file, err := syntax.NewParser().Parse(strings.NewReader(script), "")
	if err != nil {
		c.t.Fatalf("%s: %v", script, err)
	}
	unchecked := findUncheckedStatements(script, file)

	var out strings.Builder
	var copied uint
	for _, offset := range slices.Sorted(maps.Keys(unchecked)) {
		quoted, err := syntax.Quote(sourceOf(script, unchecked[offset]), syntax.LangBash)
		fixture.Must(c.t, err)
		out.WriteString(script[copied:offset])
		fmt.Fprintf(&out, "[ $? = 0 ] || echo %s >>%s; ", quoted, c.failures)
		copied = offset
	}
	return out.String() + script[copied:]
}

// report fails the test if any statement has failed since the last call.
func (c *statementChecker) report(output string) {
	c.t.Helper()
	failed, err := os.ReadFile(c.failures)
	fixture.Must(c.t, err)
	if len(failed) > 0 {
		lines := slices.Compact(slices.Collect(strings.Lines(string(failed))))
		c.t.Errorf("failed shell statements:\n%soutput:\n%s", strings.Join(lines, ""), output)
		fixture.Must(c.t, os.Truncate(c.failures, 0))
	}
}

// readsExitCode matches a statement that starts by using the exit code of the one before it.
var readsExitCode = regexp.MustCompile(`^[^;\n]*(\$\?|PIPESTATUS)|^(exit|return);?$`)

// endsInJump matches a statement such as `test -e a && break`, whose first part is a condition.
var endsInJump = regexp.MustCompile(`&& (break|continue|exit|return)( \d+)?;?$`)

// findUncheckedStatements returns the statements whose exit codes the script ignores. The key is
// the offset in the script at which $? holds that code.
func findUncheckedStatements(script string, file *syntax.File) map[uint]*syntax.Stmt {
	unchecked := map[uint]*syntax.Stmt{}
	add := func(statement *syntax.Stmt, next syntax.Pos) {
		if !statement.Background && !endsInJump.MatchString(sourceOf(script, statement)) {
			unchecked[next.Offset()] = statement
		}
	}
	// The exit code of a list's last statement becomes that of the whole list.
	addList := func(list []*syntax.Stmt) {
		for i := 1; i < len(list); i++ {
			if !readsExitCode.MatchString(sourceOf(script, list[i])) {
				add(list[i-1], list[i].Pos())
			}
		}
	}
	// In a loop, the next round overwrites it.
	addLoop := func(body []*syntax.Stmt, done syntax.Pos) {
		addList(body)
		add(body[len(body)-1], done)
	}

	syntax.Walk(file, func(node syntax.Node) bool {
		switch n := node.(type) {
		case *syntax.Stmt:
			return !n.Background
		case *syntax.File:
			addList(n.Stmts)
		case *syntax.Block:
			addList(n.Stmts)
		case *syntax.Subshell:
			addList(n.Stmts)
		case *syntax.CmdSubst:
			addList(n.Stmts)
		case *syntax.CaseItem:
			addList(n.Stmts)
		case *syntax.IfClause:
			addList(n.Then)
		case *syntax.ForClause:
			addLoop(n.Do, n.DonePos)
		case *syntax.WhileClause:
			addLoop(n.Do, n.DonePos)
		}
		return true
	})
	return unchecked
}

func sourceOf(script string, statement *syntax.Stmt) string {
	return script[statement.Pos().Offset():statement.End().Offset()]
}
