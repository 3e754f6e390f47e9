package layout

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestComponentsHaveWalls checks the rules in the package comments of lockd and fs.
func TestComponentsHaveWalls(t *testing.T) {
	for _, layout := range componentLayouts {
		t.Run(layout.dir, func(t *testing.T) {
			p := loadPackage(t, layout.dir)
			layout.checkFields(t, p)
			layout.checkUses(t, p)
		})
	}
}

// checkFields checks that every component is listed, and that none has the whole as a field.
func (l *componentLayout) checkFields(t *testing.T, p *typedPackage) {
	for field := range p.structOf(t, l.whole).Fields() {
		name := p.nameOf(field.Type())
		if _, isListed := l.components[name]; !isListed && embedsCore(field.Type()) {
			t.Errorf("%s embeds core, but is not listed as a component", name)
		}
	}

	names := slices.Clone(l.shared)
	for name, parts := range l.components {
		names = append(append(names, name), parts...)
	}
	for _, name := range names {
		for field := range p.structOf(t, name).Fields() {
			if p.nameOf(field.Type()) == l.whole {
				t.Errorf("%s.%s is the %s; declare an interface with what %[1]s needs", name, field.Name(), l.whole)
			}
		}
	}
}

// checkUses checks that only a component's methods use its fields, and that they do not use the
// whole.
func (l *componentLayout) checkUses(t *testing.T, p *typedPackage) {
	ownerOfField := l.ownersOfFields(t, p)
	for _, file := range p.files {
		for _, decl := range file.Decls {
			receiver := p.receiverOf(decl)
			for node := range ast.Preorder(decl) {
				switch node := node.(type) {
				case *ast.SelectorExpr:
					owner := ownerOfField[p.info.Uses[node.Sel]]
					if owner != "" && l.componentOf(receiver) != owner {
						t.Errorf("%s: the field %s belongs to %s", p.fset.Position(node.Pos()), node.Sel.Name, owner)
					}
				case ast.Expr:
					isWhole := p.nameOf(p.info.TypeOf(node)) == l.whole
					isWalledIn := l.componentOf(receiver) != "" || slices.Contains(l.shared, receiver)
					if isWhole && isWalledIn {
						t.Errorf("%s: %s uses the %s without an interface", p.fset.Position(node.Pos()), receiver, l.whole)
					}
				}
			}
		}
	}
}

func (l *componentLayout) ownersOfFields(t *testing.T, p *typedPackage) map[types.Object]string {
	owners := make(map[types.Object]string)
	claim := func(owner, state string) {
		typeName, fieldName, isOneField := strings.Cut(state, ".")
		isFound := false
		for field := range p.structOf(t, typeName).Fields() {
			if !isOneField || field.Name() == fieldName {
				owners[field] = owner
				isFound = true
			}
		}
		if !isFound {
			t.Errorf("%s is said to own %s, which does not exist", owner, state)
		}
	}

	for name := range l.components {
		claim(name, name)
		for _, state := range l.furtherState[name] {
			claim(name, state)
		}
	}
	return owners
}

func embedsCore(t types.Type) bool {
	if pointer, isPointer := t.(*types.Pointer); isPointer {
		t = pointer.Elem()
	}
	s, isStruct := t.Underlying().(*types.Struct)
	if !isStruct {
		return false
	}
	for field := range s.Fields() {
		if field.Embedded() && field.Name() == "core" {
			return true
		}
	}
	return false
}

// typedPackage is the type-checked source of a package, without its tests.
type typedPackage struct {
	*types.Package
	fset  *token.FileSet
	files []*ast.File
	info  types.Info
}

func loadPackage(t *testing.T, dir string) *typedPackage {
	t.Helper()
	p := &typedPackage{
		fset: token.NewFileSet(),
		info: types.Info{
			Types: make(map[ast.Expr]types.TypeAndValue),
			Defs:  make(map[*ast.Ident]types.Object),
			Uses:  make(map[*ast.Ident]types.Object),
		},
	}
	for _, name := range matchSources(t, dir, "*.go") {
		file, err := parser.ParseFile(p.fset, filepath.Join("../..", dir, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		p.files = append(p.files, file)
	}

	exportFiles := make(map[string]string)
	for _, line := range list(t, "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./"+dir) {
		path, file, _ := strings.Cut(line, " ")
		exportFiles[path] = file
	}
	openExportFile := func(path string) (io.ReadCloser, error) { return os.Open(exportFiles[path]) }
	config := types.Config{Importer: importer.ForCompiler(p.fset, "gc", openExportFile)}

	var err error
	p.Package, err = config.Check(module+dir, p.fset, p.files, &p.info)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *typedPackage) structOf(t *testing.T, name string) *types.Struct {
	t.Helper()
	object := p.Scope().Lookup(name)
	if object == nil {
		t.Fatalf("%s has no type %s", p.Path(), name)
	}
	return object.Type().Underlying().(*types.Struct)
}

// nameOf returns the name of the package's own type that t is or points to, or "".
func (p *typedPackage) nameOf(t types.Type) string {
	if pointer, isPointer := t.(*types.Pointer); isPointer {
		t = pointer.Elem()
	}
	if named, isNamed := t.(*types.Named); isNamed && named.Obj().Pkg() == p.Package {
		return named.Obj().Name()
	}
	return ""
}

// receiverOf returns the name of a method's receiver type, or "" for any other declaration.
func (p *typedPackage) receiverOf(decl ast.Decl) string {
	method, isFunc := decl.(*ast.FuncDecl)
	if !isFunc || method.Recv == nil {
		return ""
	}
	return p.nameOf(p.info.Defs[method.Name].(*types.Func).Signature().Recv().Type())
}

// TestFSComponentsCallAsDocumented compares the table of calls in the package comment of fs with
// the pointers that its components have. Those must point to earlier components, so there is no
// cycle.
func TestFSComponentsCallAsDocumented(t *testing.T) {
	p := loadPackage(t, "fs")
	_, text, _ := strings.Cut(read(t, "fs/doc.go"), "// # Components")
	descriptions, calls, _ := strings.Cut(text, "// # What may call what")
	calls, _, _ = strings.Cut(calls, "// # ")
	order, _ := parseTable(descriptions)
	_, documented := parseTable(calls)

	for name := range fsLayout.components {
		position := slices.Index(order, name)
		if position < 0 {
			t.Errorf("fs/doc.go does not describe %s", name)
			continue
		}

		var callees []string
		for field := range p.structOf(t, name).Fields() {
			callee := p.nameOf(field.Type())
			if _, isComponent := fsLayout.components[callee]; !isComponent {
				continue
			}
			callees = append(callees, callee)
			if !slices.Contains(order[:position], callee) {
				t.Errorf("%s calls %s, which fs/doc.go does not list before it", name, callee)
			}
		}

		want := strings.Fields(strings.ReplaceAll(documented[name], ",", " "))
		slices.Sort(callees)
		slices.Sort(want)
		if !slices.Equal(callees, want) {
			t.Errorf("%s has pointers to %q, but fs/doc.go says %q", name, callees, want)
		}
	}
}

// parseTable reads the rows of the tables in a comment, each of which has a name and a text. A line
// without a name continues the text.
func parseTable(comment string) (names []string, texts map[string]string) {
	texts = make(map[string]string)
	for _, line := range regexp.MustCompile(`(?m)^//\t(\w*) +(.*)$`).FindAllStringSubmatch(comment, -1) {
		if line[1] != "" {
			names = append(names, line[1])
		}
		texts[names[len(names)-1]] += " " + line[2]
	}
	return names, texts
}
