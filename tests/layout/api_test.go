package layout

import (
	"flag"
	"fmt"
	"go/types"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

var update = flag.Bool("update", false, "rewrite the golden lists of the public API")

// A new field breaks struct literals without field names, and a new method of an interface breaks
// its implementations.
func TestGoldenGoFields(t *testing.T) {
	var listing strings.Builder
	for _, path := range []string{"fs/client", "fs/ioc"} {
		scope := typeCheck(t, module+path, "linux").Scope()
		for _, name := range scope.Names() {
			if o, isType := scope.Lookup(name).(*types.TypeName); isType && o.Exported() {
				for _, member := range listMembers(o.Type()) {
					fmt.Fprintf(&listing, "%s.%s: %s\n", o.Pkg().Name(), name, member)
				}
			}
		}
	}
	compareWithGolden(t, "testdata/go-fields.txt", listing.String())
}

// listMembers returns the exported fields of a struct in their order, or the exported methods of an
// interface. It also says if there are unexported ones, because the first of them breaks the same
// programs.
func listMembers(typ types.Type) (lines []string) {
	var members []types.Object
	switch typ := typ.Underlying().(type) {
	case *types.Struct:
		for field := range typ.Fields() {
			members = append(members, field)
		}
	case *types.Interface:
		for method := range typ.Methods() {
			members = append(members, method)
		}
	}
	for _, member := range members {
		if member.Exported() {
			lines = append(lines, member.Name()+" "+types.TypeString(member.Type(), (*types.Package).Name))
		}
	}
	if len(lines) < len(members) {
		lines = append(lines, "(unexported members)")
	}
	return lines
}

// A new member of a class or an interface breaks typed mocks of it.
func TestGoldenTypeScriptDeclarations(t *testing.T) {
	comment := regexp.MustCompile(`(?s:/\*.*?\*/)|//.*`)
	var listing strings.Builder
	for line := range strings.Lines(comment.ReplaceAllString(read(t, "fs/node/index.d.ts"), "")) {
		if strings.TrimSpace(line) != "" {
			listing.WriteString(line)
		}
	}
	compareWithGolden(t, "testdata/typescript-declarations.txt", listing.String())
}

func compareWithGolden(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		fixture.Must(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	fixture.Must(t, err)
	if got != string(want) {
		t.Errorf("the public API has changed:\n%s\n"+
			"Adding to an existing type can stop Go literals and TypeScript mocks from compiling, so prefer a new type, "+
			"or in Go a new method. To accept the change, run make golden, and tell affected users in upgrading.md.",
			diff.Diff(path, want, "this tree", []byte(got)))
	}
}
