package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"testing"
)

func TestMixedConditionsHaveParentheses(t *testing.T) {
	positions := token.NewFileSet()
	for _, path := range sourceFiles(t, ".go") {
		file, err := parser.ParseFile(positions, path, read(t, path), parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			or, ok := node.(*ast.BinaryExpr)
			if !ok || or.Op != token.LOR {
				continue
			}
			if isAnd(or.X) || isAnd(or.Y) {
				t.Errorf("%s: && is mixed with ||; name the parts, or add parentheses", positions.Position(or.OpPos))
			}
		}
	}
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
