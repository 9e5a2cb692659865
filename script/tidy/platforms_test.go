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

	"github.com/qiao-tx/qiao/internal/testing/supported"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Contributors run the tests on macOS, so all code of the supported packages' modules must compile there.
func TestEverythingCompilesForMacOS(t *testing.T) {
	testenv.Integration(t)
	for module := range supportedByModule(t) {
		checkPlatform(t, "darwin", module, "./...")
	}
}

func TestSupportedPackagesCompileForWindows(t *testing.T) {
	testenv.Integration(t)
	byModule := supportedByModule(t)
	byModule["."] = append(byModule["."], "./cmd/qiao")
	for module, dirs := range byModule {
		checkPlatform(t, "windows", module, dirs...)
	}
}

// supportedByModule returns the absolute directories of the supported packages, by the directory of their module.
func supportedByModule(t *testing.T) map[string][]string {
	testenv.UsesTree()
	dirs, err := supported.Packages(root)
	require.NoError(t, err)
	tree, err := filepath.Abs(root)
	require.NoError(t, err)
	byModule := map[string][]string{}
	for _, dir := range dirs {
		module := supported.ModuleOf(root, dir)
		byModule[module] = append(byModule[module], filepath.Join(tree, dir))
	}
	delete(byModule, "client/pixiu") // only make neighbours downloads its dependencies
	return byModule
}

// checkPlatform reports type errors for an operating system in the matching packages, their tests, and the packages of
// the module that they import. That takes a fraction of the time of cross-compiling.
func checkPlatform(t *testing.T, goos, module string, patterns ...string) {
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // collect less often, because nearly all allocated memory stays in use
	dir, err := filepath.Abs(filepath.Join(root, module))
	require.NoError(t, err)
	inModule := func(name string) bool { return name == dir || strings.HasPrefix(name, dir+string(filepath.Separator)) }
	loaded, err := packages.Load(&packages.Config{
		Dir: dir, Tests: true, Env: append(os.Environ(), "GOOS="+goos, "GOARCH=arm64"),
		Mode: packages.NeedName | packages.NeedFiles | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
		ParseFile: func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
			file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
			if err == nil && !inModule(name) {
				dropBodies(file)
			}
			return file, err
		},
	}, patterns...)
	require.NoError(t, err)
	require.NotEmpty(t, loaded)
	for p := range packages.Postorder(loaded) {
		// Dropping the bodies causes errors in dependencies, and in the generated main packages of tests.
		hasBodies := (p.Dir == "" || inModule(p.Dir)) && !strings.HasSuffix(p.ID, ".test")
		if hasBodies && len(p.Errors) > 0 {
			t.Errorf("%s: %v", p.ID, p.Errors)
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
