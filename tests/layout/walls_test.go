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
	"slices"
	"strings"
	"testing"
)

// components maps each component of package lockd to the other types whose methods count as its
// own. Those with a package of their own need no entry, because the compiler guards their fields.
var components = map[string][]string{
	"deadlockDetector": {"cycleWaits"},
	"drain":            {},
	"lateGrants":       {"holderWatch", "tryLockDelay"},
	"mounts":           {},
	"nodeChanger":      {"recallWatch"},
	"notifier":         {},
	"observers":        {},
	"ownLockFinder":    {},
	"persistentLocks":  {},
	"processLocks":     {},
	"proposer":         {},
	"rangeLocks":       {},
	"remoteNotices":    {},
	"reporter":         {},
	"session":          {},
	"threadRegistry":   {},
	"ticker":           {},
}

// TestComponentsHaveWalls checks the rules in the package comment of lockd.
func TestComponentsHaveWalls(t *testing.T) {
	p := loadPackage(t, "lockd")

	ownerOfField := make(map[types.Object]string)
	for name := range components {
		for field := range p.structOf(t, name).Fields() {
			ownerOfField[field] = name
		}
	}
	for field := range p.structOf(t, "Host").Fields() {
		name := p.nameOf(field.Type())
		if _, isListed := components[name]; !isListed && embedsCore(field.Type()) {
			t.Errorf("%s embeds core, but is not listed as a component", name)
		}
	}
	for name := range components {
		p.checkHasNoHostField(t, name)
	}
	p.checkHasNoHostField(t, "core")
	p.checkHasNoHostField(t, "hostMutex")

	for _, file := range p.files {
		for _, decl := range file.Decls {
			receiver := p.receiverOf(decl)
			for node := range ast.Preorder(decl) {
				switch node := node.(type) {
				case *ast.SelectorExpr:
					owner := ownerOfField[p.info.Uses[node.Sel]]
					if owner != "" && componentOf(receiver) != owner {
						t.Errorf("%s: the field %s belongs to %s", p.fset.Position(node.Pos()), node.Sel.Name, owner)
					}
				case *ast.Ident:
					isHost := p.nameOf(p.info.TypeOf(node)) == "Host"
					if isHost && componentOf(receiver) != "" {
						t.Errorf("%s: %s uses the Host without an interface", p.fset.Position(node.Pos()), receiver)
					}
				}
			}
		}
	}
}

// componentOf returns the component that a type is or belongs to, or "".
func componentOf(typeName string) string {
	for name, parts := range components {
		if name == typeName || slices.Contains(parts, typeName) {
			return name
		}
	}
	return ""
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
		info: types.Info{Defs: make(map[*ast.Ident]types.Object), Uses: make(map[*ast.Ident]types.Object)},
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

func (p *typedPackage) checkHasNoHostField(t *testing.T, name string) {
	t.Helper()
	for field := range p.structOf(t, name).Fields() {
		if p.nameOf(field.Type()) == "Host" {
			t.Errorf("%s.%s is the Host; declare an interface with what %[1]s needs", name, field.Name())
		}
	}
}
