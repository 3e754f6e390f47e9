package layout

import (
	"go/ast"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sharedOwners are the types of package lockd that own files although they are not components.
var sharedOwners = []string{"Host", "Lister", "Lock", "core", "waiter"}

// filesWithoutOwner are the files of package lockd that are not about a type.
var filesWithoutOwner = []string{"clock.go", "doc.go", "errors.go"}

// TestFilesAreNamedAfterTheirOwner checks that `ls lockd` shows where each component is. No owner's
// name is the start of another's, so this also leaves each file with at most one owner.
func TestFilesAreNamedAfterTheirOwner(t *testing.T) {
	p := loadPackage(t, "lockd")
	owners := slices.AppendSeq(slices.Clone(sharedOwners), maps.Keys(components))
	for _, owner := range owners {
		got := filepath.Base(p.fset.Position(p.Scope().Lookup(owner).Pos()).Filename)
		if want := snakeCase(owner) + ".go"; got != want {
			t.Errorf("%s is declared in lockd/%s; move it to %s", owner, got, want)
		}
	}

	for _, file := range p.files {
		name := filepath.Base(p.fset.Position(file.Pos()).Filename)
		isNamedAfter := func(typeName string) bool {
			return name == snakeCase(typeName)+".go" || strings.HasPrefix(name, snakeCase(typeName)+"_")
		}

		for _, decl := range file.Decls {
			owner := p.receiverOf(decl)
			if component := componentOf(owner); component != "" {
				owner = component
			}
			if slices.Contains(owners, owner) && !isNamedAfter(owner) {
				t.Errorf("%s: this method belongs to %s; move it to %s*.go", p.fset.Position(decl.Pos()), owner, snakeCase(owner))
			}
		}

		namesakes := slices.Concat(owners, declaredTypes(file))
		if !slices.ContainsFunc(namesakes, isNamedAfter) && !slices.Contains(filesWithoutOwner, name) {
			t.Errorf("lockd/%s is named after neither its owner nor a type that it declares", name)
		}
	}
}

func declaredTypes(file *ast.File) (names []string) {
	for node := range ast.Preorder(file) {
		if spec, isType := node.(*ast.TypeSpec); isType {
			names = append(names, spec.Name.Name)
		}
	}
	return names
}

var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

func snakeCase(name string) string {
	return strings.ToLower(wordBoundary.ReplaceAllString(name, "${1}_${2}"))
}
