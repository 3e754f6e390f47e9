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

// TestFilesAreNamedAfterTheirOwner checks that `ls lockd` and `ls fs` show where each component is.
func TestFilesAreNamedAfterTheirOwner(t *testing.T) {
	for _, layout := range componentLayouts {
		t.Run(layout.dir, func(t *testing.T) { layout.checkFileNames(t, loadPackage(t, layout.dir)) })
	}
}

func (l *componentLayout) checkFileNames(t *testing.T, p *typedPackage) {
	owners := slices.AppendSeq(slices.Clone(l.fileOwners), maps.Keys(l.components))
	for _, owner := range owners {
		got := filepath.Base(p.fset.Position(p.Scope().Lookup(owner).Pos()).Filename)
		if want := snakeCase(owner) + ".go"; got != want {
			t.Errorf("%s is declared in %s/%s; move it to %s", owner, l.dir, got, want)
		}
	}

	for _, file := range p.files {
		name := filepath.Base(p.fset.Position(file.Pos()).Filename)
		isNamedAfter := func(typeName string) bool {
			return name == snakeCase(typeName)+".go" || strings.HasPrefix(name, snakeCase(typeName)+"_")
		}

		for _, decl := range file.Decls {
			owner := p.receiverOf(decl)
			if component := l.componentOf(owner); component != "" && !slices.Contains(owners, owner) {
				owner = component
			}
			if slices.Contains(owners, owner) && !isNamedAfter(owner) {
				t.Errorf("%s: this method belongs to %s; move it to %s*.go", p.fset.Position(decl.Pos()), owner, snakeCase(owner))
			}
		}

		namesakes := slices.Concat(owners, declaredTypes(file))
		if !slices.ContainsFunc(namesakes, isNamedAfter) && !slices.Contains(l.filesWithoutOwner, name) {
			t.Errorf("%s/%s is named after neither its owner nor a type that it declares", l.dir, name)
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
