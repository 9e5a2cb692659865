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

//go:embed stubs.txtar
var stubText []byte

// stubs has the declarations by package.
var stubs = func() map[string]string {
	byPath := map[string]string{}
	for _, f := range txtar.Parse(stubText).Files {
		byPath[f.Name] = string(f.Data)
	}
	return byPath
}()

// seataRoots are the directories of seata-go's packages, in all its versions.
var seataRoots = []string{
	"seata.apache.org/seata-go/v2/",
	"seata.apache.org/seata-go/",
	"github.com/seata/seata-go/",
}

// seataPackage returns the path of a package of seata-go below its directory pkg.
func seataPackage(importPath string) (below string, ok bool) {
	for _, root := range seataRoots {
		if below, ok := strings.CutPrefix(importPath, root); ok {
			return strings.TrimPrefix(below, "pkg/"), true
		}
	}
	return "", false
}

// universe finds packages for go/types, as far as there is source for them.
type universe struct {
	tree *tree
	// known has nil for a package that is being checked.
	known map[string]*types.Package
	// members names the fields and methods of seata-go's types: tm.GtxConfig.Name.
	members map[types.Object]string
}

func newUniverse(t *tree) *universe {
	return &universe{tree: t, known: map[string]*types.Package{}, members: map[types.Object]string{}}
}

var errUnknown = errors.New("there is no source of this package")

// Import is what go/types asks. After an error it goes on without the package.
func (u *universe) Import(importPath string) (*types.Package, error) {
	if p, ok := u.known[importPath]; ok {
		if p == nil {
			return nil, errUnknown
		}
		return p, nil
	}
	u.known[importPath] = nil
	files, from := u.source(importPath)
	if len(files) == 0 {
		return nil, errUnknown
	}
	p := u.check(importPath, files, from, nil)
	u.known[importPath] = p
	if below, ok := seataPackage(importPath); ok {
		u.nameMembers(below, p)
	}
	return p, nil
}

// source returns the files of a package, and who finds what they import.
func (u *universe) source(importPath string) ([]*ast.File, types.Importer) {
	key := importPath
	below, seata := seataPackage(importPath)
	if seata {
		key = "seata/" + below
	}
	if text, ok := stubs[key]; ok {
		file, err := parser.ParseFile(u.tree.fset, key, text, 0)
		if err != nil {
			panic(err) // the text is our own
		}
		return []*ast.File{file}, stubImporter{u, strings.TrimSuffix(importPath, below)}
	}
	var files []*ast.File
	for _, s := range u.tree.sources {
		if s.importPath() == importPath && !strings.HasSuffix(s.name, "_test.go") && (len(files) == 0 || files[0].Name.Name == s.file.Name.Name) {
			files = append(files, s.file)
		}
	}
	return files, u
}

// stubImporter finds the packages that a declaration of seata-go imports, in the same version.
type stubImporter struct {
	u    *universe
	root string
}

func (i stubImporter) Import(importPath string) (*types.Package, error) {
	if below, ok := strings.CutPrefix(importPath, "seata/"); ok {
		importPath = i.root + below
	}
	return i.u.Import(importPath)
}

// check finds the types of a package. With info it looks into functions, too.
func (u *universe) check(importPath string, files []*ast.File, from types.Importer, info *types.Info) *types.Package {
	cfg := types.Config{
		Importer:                 from,
		FakeImportC:              true,
		IgnoreFuncBodies:         info == nil,
		DisableUnusedImportCheck: true,
		Error:                    func(error) {}, // what is missing has no type, and that is expected
	}
	p, _ := cfg.Check(importPath, u.tree.fset, files, info)
	return p
}

func (u *universe) nameMembers(below string, p *types.Package) {
	for _, name := range p.Scope().Names() {
		declared, ok := p.Scope().Lookup(name).(*types.TypeName)
		if !ok {
			continue
		}
		prefix := below + "." + name + "."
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

// seataType names the type of seata-go that t is or points to, as in tm.GtxConfig.
func seataType(t types.Type) string {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	named, ok := t.(*types.Named)
	if !ok || named.Obj().Pkg() == nil {
		return ""
	}
	below, ok := seataPackage(named.Obj().Pkg().Path())
	if !ok {
		return ""
	}
	return below + "." + named.Obj().Name()
}
