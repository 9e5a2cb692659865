package tidy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/tools/go/packages"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Contributors run the tests on macOS, so the code must compile there. The test only type-checks the source, which
// takes a fraction of the time of cross-compiling.
func TestEverythingCompilesForMacOS(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // collect less often, because nearly all allocated memory stays in use
	tree, err := filepath.Abs(root)
	require.NoError(t, err)
	for _, dir := range []string{
		".", "client/connect", "client/dubbo", "client/dubbomq", "client/gin", "client/naming/xds", "client/rocketmq", "client/sentinel",
	} {
		loaded, err := packages.Load(&packages.Config{
			Dir: filepath.Join(tree, dir), Tests: true, Env: append(os.Environ(), "GOOS=darwin", "GOARCH=arm64"),
			Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
			ParseFile: func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
				file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
				if err == nil && !strings.HasPrefix(name, filepath.Join(tree, dir)) {
					dropBodies(file)
				}
				return file, err
			},
		}, "./...")
		require.NoError(t, err)
		require.NotEmpty(t, loaded)
		for _, p := range loaded {
			if len(p.Errors) > 0 && !strings.HasSuffix(p.ID, ".test") { // skip the generated main packages of tests
				t.Errorf("%s: %v", p.ID, p.Errors)
			}
		}
	}
}

func dropBodies(file *ast.File) {
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			function.Body = nil
		}
	}
}
