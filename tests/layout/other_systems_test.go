package layout

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestClientHasTheSameAPIEverywhere checks that fs/client compiles for macOS and Windows, and that
// it exports everything there that it exports on Linux.
func TestClientHasTheSameAPIEverywhere(t *testing.T) {
	want := clientAPI(t, "linux")
	if len(want) < 50 {
		t.Fatalf("found only %q in fs/client for Linux, want at least 50 declarations", want)
	}
	for _, system := range []string{"darwin", "windows"} {
		got := clientAPI(t, system)
		for _, declaration := range want {
			if !slices.Contains(got, declaration) {
				t.Errorf("%s lacks %s", system, declaration)
			}
		}
	}
}

// clientAPI returns the exported names and methods of fs/client, with their types.
func clientAPI(t *testing.T, system string) (api []string) {
	t.Helper()
	pkg := typeCheck(t, module+"fs/client", system)
	parameterName := regexp.MustCompile(`(\(|, )\w+ `)
	add := func(prefix string, o types.Object) {
		if o.Exported() {
			api = append(api, prefix+o.Name()+" "+parameterName.ReplaceAllString(o.Type().String(), "$1"))
		}
	}
	for _, name := range pkg.Scope().Names() {
		o := pkg.Scope().Lookup(name)
		add("", o)
		if _, isType := o.(*types.TypeName); isType && o.Exported() {
			for method := range types.NewMethodSet(types.NewPointer(o.Type())).Methods() {
				add(name+".", method.Obj())
			}
		}
	}
	return api
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// typeCheck type-checks a package and its dependencies for the given GOOS. This is much faster than
// go build, which would have to cross-compile the standard library.
func typeCheck(t *testing.T, path, system string) *types.Package {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-json=ImportPath,ImportMap,Dir,GoFiles,Standard", path)
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+system, "GOARCH=arm64", "CGO_ENABLED=0"), t.Output()
	listing, err := list.Output()
	fixture.Must(t, err)

	positions, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	for decoder := json.NewDecoder(bytes.NewReader(listing)); decoder.More(); {
		var p struct {
			ImportPath, Dir string
			ImportMap       map[string]string
			GoFiles         []string
			Standard        bool
		}
		if fixture.Must(t, decoder.Decode(&p)); p.ImportPath == "unsafe" {
			continue
		}

		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			fixture.Must(t, err)
			files = append(files, file)
		}

		config := types.Config{IgnoreFuncBodies: p.Standard, Importer: importerFunc(func(path string) (*types.Package, error) {
			return checked[cmp.Or(p.ImportMap[path], path)], nil
		})}
		if checked[p.ImportPath], err = config.Check(p.ImportPath, positions, files, nil); err != nil {
			t.Fatalf("for %s: %v", system, err)
		}
	}
	return checked[path]
}
