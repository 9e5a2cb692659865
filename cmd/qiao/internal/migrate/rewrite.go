package migrate

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"slices"
	"strconv"
	"strings"
)

// Left is a manual task: a place that the migration could not rewrite and has left to the user.
type Left struct {
	File string `json:"file"`
	Line int    `json:"line"`
	// What names the call, type or setting of seata-go. It is empty if the task concerns the whole file.
	What string `json:"what,omitempty"`
	// Do is the instruction for the user.
	Do string `json:"do"`
}

// edit replaces the bytes of a file from start to end with text. The text may contain placeholders such as $tm, which
// are keys of the table packages. rewriter.finish replaces each with the name under which the file imports that
// package.
type edit struct {
	start, end int
	text       string
}

// rewriter collects the edits and manual tasks for one file. visit walks the syntax tree and applies the rules, and
// finish produces the new text.
type rewriter struct {
	*source
	u     *universe
	pkg   *types.Package
	info  *types.Info
	tok   *token.File
	edits []edit
	left  []Left
	// drivers holds the names of seata-go drivers that stay in use. The migrated program must register them.
	drivers map[string]bool
	// fallsBack is true if the package sets ContextWithFallback on gin's router.
	fallsBack bool
	// byName maps import names to import paths. It is the fallback for identifiers that go/types could not resolve.
	byName map[string]string
}

// rewriteUnit type-checks a package and applies the rules to its files. It returns one rewriter for each file.
func rewriteUnit(u *universe, p *unit) (done []*rewriter) {
	info := &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{},
		Defs:  map[*ast.Ident]types.Object{},
		Uses:  map[*ast.Ident]types.Object{},
	}
	files := make([]*ast.File, len(p.sources))
	fallsBack := false
	for i, s := range p.sources {
		files[i] = s.file
		ast.Inspect(s.file, func(n ast.Node) bool {
			if selector, ok := n.(*ast.SelectorExpr); ok && selector.Sel.Name == "ContextWithFallback" {
				fallsBack = true
			}
			return true
		})
	}

	pkg := u.check(p.path, files, u, info)
	for _, s := range p.sources {
		r := &rewriter{
			source: s, u: u, pkg: pkg, info: info, tok: u.tree.fset.File(s.file.FileStart),
			drivers: map[string]bool{}, fallsBack: fallsBack, byName: map[string]string{},
		}
		for _, spec := range s.file.Imports {
			target, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				continue
			}
			if spec.Name != nil {
				r.byName[spec.Name.Name] = target
			} else {
				r.byName[baseName(target)] = target
			}
		}
		ast.PreorderStack(s.file, nil, r.visit)
		fallsBack = fallsBack || r.fallsBack
		done = append(done, r)
	}

	// One file's ContextWithFallback is enough for the whole package, so the tasks to set it are dropped.
	if fallsBack {
		for _, r := range done {
			r.left = slices.DeleteFunc(r.left, func(l Left) bool { return l.What == ginFallback })
		}
	}
	return done
}

// visit applies the rules to one node, and reports whether its children should be visited too.
func (r *rewriter) visit(n ast.Node, stack []ast.Node) bool {
	switch n := n.(type) {
	case *ast.ImportSpec:
		return false
	case *ast.SelectorExpr:
		if target, ok := r.imported(n.X); ok {
			r.name(n, target, n.Sel.Name, stack)
			return false
		}
		r.member(n.Sel, n, stack)
	case *ast.Ident:
		r.ident(n, stack)
	case *ast.BasicLit:
		r.driverName(n, stack)
	case *ast.CompositeLit:
		if name := seataType(r.typeOf(n)); name == "tm.GtxConfig" && len(n.Elts) > 0 {
			if _, keyed := n.Elts[0].(*ast.KeyValueExpr); !keyed {
				r.leave(n, "tm.GtxConfig", "name the fields: those of tm.Options are in another order")
			}
		}
	case *ast.CallExpr:
		r.passedOn(n)
	}
	return true
}

// name handles a reference n to an exported name of the package importPath. A name of seata-go is rewritten by its
// rule, or becomes a manual task if there is no rule.
func (r *rewriter) name(n ast.Expr, importPath, name string, stack []ast.Node) {
	below, ok := seataPackage(importPath)
	switch {
	case ok:
		key := below + "." + name
		if rule := rules[key]; rule != nil {
			rule(r, n, stack)
			return
		}
		r.leave(n, key, adviceOn(below))
	case importPath == "database/sql" && name == "Open":
		r.open(n, stack)
	}
}

// imported returns the import path of the package that n refers to. ok is false if n is not a package name.
func (r *rewriter) imported(n ast.Expr) (target string, ok bool) {
	id, ok := n.(*ast.Ident)
	if !ok {
		return "", false
	}
	if found := r.info.Uses[id]; found != nil {
		p, ok := found.(*types.PkgName)
		if !ok {
			return "", false
		}
		return p.Imported().Path(), true
	}
	if id.Obj != nil { // the parser has found a variable of that name
		return "", false
	}
	target, ok = r.byName[id.Name]
	return target, ok
}

// ident handles an unqualified identifier, which may be a name from a dot import, a key in a composite literal, or an
// embedded field.
func (r *rewriter) ident(n *ast.Ident, stack []ast.Node) {
	found := r.info.Uses[n]
	if found == nil || found.Pkg() == nil {
		return
	}
	if _, ok := seataPackage(found.Pkg().Path()); ok && found.Parent() == found.Pkg().Scope() {
		r.name(n, found.Pkg().Path(), found.Name(), stack)
		return
	}
	if selector, ok := parent(stack).(*ast.SelectorExpr); ok && selector.Sel == n {
		return // visit has already handled the selector
	}
	r.member(n, n, stack)
}

// member handles a reference to a field or method, by applying memberRules or renamedTypes. sel is the member's name,
// and n is the whole expression.
func (r *rewriter) member(sel *ast.Ident, n ast.Expr, stack []ast.Node) {
	found := r.info.Uses[sel]
	if key := r.u.members[found]; key != "" {
		if rule := memberRules[key]; rule != nil {
			rule(r, n, stack)
		}
		return
	}
	if field, ok := found.(*types.Var); ok && field.Embedded() {
		if name := renamedTypes[seataType(field.Type())]; name != "" {
			r.replace(sel, name)
		}
		return
	}
	selector, ok := n.(*ast.SelectorExpr)
	if !ok || found != nil {
		return
	}
	if owner := seataType(r.typeOf(selector.X)); owner != "" {
		r.leave(n, owner+"."+sel.Name, "there is no such field or method here")
	}
}

// passedOn adds a manual task if call passes a TCC proxy to a function whose source is not available. The proxy's type
// changes, and the function may not accept the new type.
func (r *rewriter) passedOn(call *ast.CallExpr) {
	if signature, ok := r.typeOf(call.Fun).(*types.Signature); ok && signature.Params().Len() > 0 {
		return // the function is declared in the tree or in seata-go
	}
	for _, argument := range call.Args {
		if seataType(r.typeOf(argument)) == "rm/tcc.TCCServiceProxy" {
			r.leave(call, "rm/tcc.TCCServiceProxy", "see whether this function takes a *tcc.ServiceHandle; for Dubbo, offer the service as docs/dubbo.md says")
		}
	}
}

func (r *rewriter) typeOf(n ast.Expr) types.Type {
	if t := r.info.TypeOf(n); t != nil {
		return t
	}
	return types.Typ[types.Invalid]
}

// textOf returns the value of n if it is a constant string.
func (r *rewriter) textOf(n ast.Expr) (text string, ok bool) {
	value := r.info.Types[n].Value
	if value == nil || value.Kind() != constant.String {
		return "", false
	}
	return constant.StringVal(value), true
}

func parent(stack []ast.Node) ast.Node {
	if len(stack) == 0 {
		return nil
	}
	return stack[len(stack)-1]
}

// callOf returns the call expression in which n is the called function, or nil if n is not being called.
func callOf(n ast.Expr, stack []ast.Node) *ast.CallExpr {
	call, ok := parent(stack).(*ast.CallExpr)
	if !ok || call.Fun != n {
		return nil
	}
	return call
}

// replace adds an edit that replaces the node n with text.
func (r *rewriter) replace(n ast.Node, text string) { r.between(n.Pos(), n.End(), text) }

func (r *rewriter) insert(at token.Pos, text string) { r.between(at, at, text) }

// between adds an edit that replaces the source from start to end with text.
func (r *rewriter) between(start, end token.Pos, text string) {
	r.edits = append(r.edits, edit{r.tok.Offset(start), r.tok.Offset(end), text})
}

// leave adds a manual task at the line of n.
func (r *rewriter) leave(n ast.Node, what, do string) {
	r.left = append(r.left, Left{File: r.source.name, Line: r.line(n.Pos()), What: what, Do: do})
}

// line returns the physical line number of a position, ignoring //line directives.
func (r *rewriter) line(at token.Pos) int { return r.tok.PositionFor(at, false).Line }

// context returns the expression to pass as the context of a new call: ctx if a context variable of that name is in
// scope, and otherwise context.Background().
func (r *rewriter) context(at token.Pos) string {
	if r.pkg != nil {
		if scope := r.pkg.Scope().Innermost(at); scope != nil {
			_, found := scope.LookupParent("ctx", at)
			if v, ok := found.(*types.Var); ok && v.Type().String() == "context.Context" {
				return "ctx"
			}
		}
	}
	return "$context.Background()"
}

// apply returns text with the edits applied. It returns an error if two edits overlap.
func apply(text []byte, edits []edit) ([]byte, error) {
	slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(a.end, b.end)) })
	var b strings.Builder
	at := 0
	for _, e := range edits {
		if e.start < at {
			return nil, fmt.Errorf("two changes overlap at byte %d", e.start)
		}
		b.Write(text[at:e.start])
		b.WriteString(e.text)
		at = e.end
	}
	b.Write(text[at:])
	return []byte(b.String()), nil
}
