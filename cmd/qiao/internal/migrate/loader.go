package migrate

import (
	_ "embed"
	"errors"
	"go/ast"
	"go/parser"
	"go/types"
	"strings"

	"golang.org/x/tools/txtar"
)

// "qiao migrate" needs type information to find a program's uses of seata-go, but it
// downloads and compiles nothing. This file therefore type-checks the program's
// directory tree against stubs: small hand-written declarations that stand in for
// seata-go and a few other packages.

//go:embed stubs.txtar
var stubText []byte

// stubs maps a package's path to the source of its stub declarations. Packages of seata-go have the prefix "seata/".
var stubs = func() map[string]string {
	byPath := map[string]string{}
	for _, f := range txtar.Parse(stubText).Files {
		byPath[f.Name] = string(f.Data)
	}
	return byPath
}()

// seataRoots are the import path prefixes of all versions of seata-go.
var seataRoots = []string{
	"seata.apache.org/seata-go/v2/",
	"seata.apache.org/seata-go/",
	"github.com/seata/seata-go/",
}

// seataPackage reports whether importPath belongs to seata-go. If so, subPath is the package's path below pkg/, such as
// "rm/tcc".
func seataPackage(importPath string) (subPath string, ok bool) {
	for _, root := range seataRoots {
		if subPath, ok := strings.CutPrefix(importPath, root); ok {
			return strings.TrimPrefix(subPath, "pkg/"), true
		}
	}
	return "", false
}

// packageLoader is the types.Importer for the migration. It loads packages from the stubs and from the tree's source files.
// All other packages stay unknown.
type packageLoader struct {
	tree *tree
	// packages caches packages by import path. The entry is nil while a package is being checked, and for a package
	// without source.
	packages map[string]*types.Package
	// members maps the fields and methods of seata-go's types to their qualified names, such as "tm.GtxConfig.Name".
	members map[types.Object]string
}

func newPackageLoader(t *tree) *packageLoader {
	return &packageLoader{tree: t, packages: map[string]*types.Package{}, members: map[types.Object]string{}}
}

var errNoSource = errors.New("there is no source of this package")

// Import implements types.Importer. After an error, go/types continues without the package.
func (u *packageLoader) Import(importPath string) (*types.Package, error) {
	if p, ok := u.packages[importPath]; ok {
		if p == nil {
			return nil, errNoSource
		}
		return p, nil
	}
	u.packages[importPath] = nil
	files, importer := u.sourceFiles(importPath)
	if len(files) == 0 {
		return nil, errNoSource
	}
	p := u.check(importPath, files, importer, nil)
	u.packages[importPath] = p
	if subPath, ok := seataPackage(importPath); ok {
		u.indexMembers(subPath, p)
	}
	return p, nil
}

// sourceFiles returns the files of a package, and the importer to use for their imports.
func (u *packageLoader) sourceFiles(importPath string) ([]*ast.File, types.Importer) {
	key := importPath
	subPath, seata := seataPackage(importPath)
	if seata {
		key = "seata/" + subPath
	}
	if text, ok := stubs[key]; ok {
		file, err := parser.ParseFile(u.tree.fset, key, text, 0)
		if err != nil {
			panic(err) // the stubs are part of this package, so this is a bug
		}
		return []*ast.File{file}, stubImporter{u, strings.TrimSuffix(importPath, subPath)}
	}
	var files []*ast.File
	for _, s := range u.tree.sources {
		if s.importPath() != importPath || strings.HasSuffix(s.name, "_test.go") {
			continue
		}
		// If the directory's files declare different packages, use the package of the first file.
		if len(files) == 0 || files[0].Name.Name == s.file.Name.Name {
			files = append(files, s.file)
		}
	}
	return files, u
}

// stubImporter resolves the imports of a stub. It maps the prefix "seata/" to root, so that stubs import each other
// within the same version of seata-go.
type stubImporter struct {
	loader *packageLoader
	root   string
}

func (i stubImporter) Import(importPath string) (*types.Package, error) {
	if subPath, ok := strings.CutPrefix(importPath, "seata/"); ok {
		importPath = i.root + subPath
	}
	return i.loader.Import(importPath)
}

// check type-checks a package, ignoring errors. Function bodies are checked only if info is not nil.
func (u *packageLoader) check(importPath string, files []*ast.File, importer types.Importer, info *types.Info) *types.Package {
	cfg := types.Config{
		Importer:                 importer,
		FakeImportC:              true,
		IgnoreFuncBodies:         info == nil,
		DisableUnusedImportCheck: true,
		Error:                    func(error) {}, // errors are expected, because packages are missing
	}
	p, _ := cfg.Check(importPath, u.tree.fset, files, info)
	return p
}

// indexMembers adds the fields and methods of a seata-go package to u.members.
func (u *packageLoader) indexMembers(subPath string, p *types.Package) {
	for _, name := range p.Scope().Names() {
		declared, ok := p.Scope().Lookup(name).(*types.TypeName)
		if !ok {
			continue
		}
		prefix := subPath + "." + name + "."
		named := declared.Type().(*types.Named)
		for m := range named.Methods() {
			u.members[m] = prefix + m.Name()
		}
		if fields, ok := named.Underlying().(*types.Struct); ok {
			for f := range fields.Fields() {
				u.members[f] = prefix + f.Name()
			}
		}
	}
}

// seataType returns the name of the seata-go type that t is or points to, such as "tm.GtxConfig". It returns "" for all
// other types.
func seataType(t types.Type) string {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	named, ok := t.(*types.Named)
	if !ok || named.Obj().Pkg() == nil {
		return ""
	}
	subPath, ok := seataPackage(named.Obj().Pkg().Path())
	if !ok {
		return ""
	}
	return subPath + "." + named.Obj().Name()
}
