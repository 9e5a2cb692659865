package upgrade

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/tools/go/packages"

	"github.com/qiao-tx/qiao/internal/testing/supported"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const (
	root   = "../.."
	module = "github.com/qiao-tx/qiao/"
)

// packageSet maps import paths to packages. It implements types.Importer.
type packageSet map[string]*types.Package

func (s packageSet) Import(path string) (*types.Package, error) {
	if s[path] == nil {
		return nil, fmt.Errorf("%s is not loaded", path)
	}
	return s[path], nil
}

// loadSupported returns the supported packages of this version.
func loadSupported(t *testing.T) packageSet {
	t.Helper()
	dirs, err := supported.Packages(root)
	require.NoError(t, err)
	set := packageSet{}
	byModule := map[string][]string{}
	for _, dir := range dirs {
		if m := supported.ModuleOf(root, dir); m == "client/pixiu" { // its dependencies take minutes to download and compile
			set[module+dir] = loadDeclarations(t, dir)
		} else {
			byModule[m] = append(byModule[m], strings.TrimSuffix(module+dir, "/."))
		}
	}
	for m, paths := range byModule {
		maps.Copy(set, load(t, m, paths))
	}
	return set
}

// load type-checks the packages in paths, as the module in dir compiles them.
func load(t *testing.T, dir string, paths []string) packageSet {
	t.Helper()
	testenv.UsesTree()
	loaded, err := packages.Load(&packages.Config{
		Mode:       packages.NeedName | packages.NeedTypes | packages.NeedExportFile | packages.NeedImports,
		Dir:        filepath.Join(root, dir),
		BuildFlags: testenv.RaceFlags(dir, testenv.BuildFlags()), // the flags with which this test run compiled them
	}, paths...)
	require.NoError(t, err)
	require.Len(t, loaded, len(paths))
	set := packageSet{}
	for _, p := range loaded {
		require.Empty(t, p.Errors, p.PkgPath)
		set[p.PkgPath] = p.Types
	}
	return set
}

// loadDeclarations type-checks the declarations of a package without its third-party imports. The result is exact if
// the exported API uses no third-party type, and loadDeclarations verifies that.
func loadDeclarations(t *testing.T, dir string) *types.Package {
	t.Helper()
	source, err := build.ImportDir(filepath.Join(root, dir), 0)
	require.NoError(t, err)
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range source.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(source.Dir, name), nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		files = append(files, file)
	}
	imports := slices.DeleteFunc(source.Imports, func(path string) bool {
		if ours, ok := strings.CutPrefix(path, module); ok {
			return supported.ModuleOf(root, ours) != "."
		}
		return strings.Contains(path, ".")
	})
	cfg := types.Config{Importer: load(t, ".", imports), IgnoreFuncBodies: true, Error: func(error) {}}
	p, _ := cfg.Check(module+dir, fset, files, nil) // the error only reports the missing imports
	for _, name := range p.Scope().Names() {
		if object := p.Scope().Lookup(name); object.Exported() {
			api := fmt.Sprint(object, types.NewMethodSet(types.NewPointer(object.Type())))
			require.NotContains(t, api, "invalid type", "%s exposes a third-party type: compile it with load", dir)
		}
	}
	return p
}
