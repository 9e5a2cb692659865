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

// This file is the core of "qiao migrate", which rewrites programs from seata-go to
// Qiao's SDK. It walks the syntax tree of each Go file, and looks up each use of
// seata-go in a table of rules. A rule records a text edit, such as the replacement
// of tm.GtxConfig with tm.Options, or leaves a manual task to the user.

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
	loader      *packageLoader
	pkg         *types.Package
	info        *types.Info
	tokenFile   *token.File
	edits       []edit
	manualTasks []Left
	// drivers holds the names of seata-go drivers that stay in use. The migrated program must register them.
	drivers map[string]bool
	// opensDatabase is true if the file opens a database with a driver of seata-go.
	opensDatabase bool
	// contextlessWrites holds the tasks of checkContextlessWrite. They apply only if some file opens such a database.
	contextlessWrites []Left
	// setsContextFallback is true if the package sets ContextWithFallback on gin's
	// router. Without that setting, a handler's *gin.Context does not carry the
	// global transaction.
	setsContextFallback bool
	// importPathsByName maps import names to import paths. It is the fallback for identifiers that go/types could not resolve.
	importPathsByName map[string]string
}

// rewriteUnit type-checks a package and applies the rules to its files. It returns one rewriter for each file.
func rewriteUnit(loader *packageLoader, p *unit) (rewriters []*rewriter) {
	info := &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{},
		Defs:  map[*ast.Ident]types.Object{},
		Uses:  map[*ast.Ident]types.Object{},
	}
	files := make([]*ast.File, len(p.sources))
	setsContextFallback := false
	for i, s := range p.sources {
		files[i] = s.file
		ast.Inspect(s.file, func(n ast.Node) bool {
			if selector, ok := n.(*ast.SelectorExpr); ok && selector.Sel.Name == "ContextWithFallback" {
				setsContextFallback = true
			}
			return true
		})
	}

	pkg := loader.check(p.path, files, loader, info)
	for _, s := range p.sources {
		r := &rewriter{
			source: s, loader: loader, pkg: pkg, info: info, tokenFile: loader.tree.fset.File(s.file.FileStart),
			drivers: map[string]bool{}, setsContextFallback: setsContextFallback, importPathsByName: map[string]string{},
		}
		for _, spec := range s.file.Imports {
			target, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				continue
			}
			if spec.Name != nil {
				r.importPathsByName[spec.Name.Name] = target
			} else {
				r.importPathsByName[guessPackageName(target)] = target
			}
		}
		ast.PreorderStack(s.file, nil, r.visit)
		setsContextFallback = setsContextFallback || r.setsContextFallback
		rewriters = append(rewriters, r)
	}

	// One file's ContextWithFallback is enough for the whole package, so the tasks to set it are dropped.
	if setsContextFallback {
		for _, r := range rewriters {
			r.manualTasks = slices.DeleteFunc(r.manualTasks, func(l Left) bool { return l.What == ginFallback })
		}
	}
	return rewriters
}

// visit applies the rules to one node, and reports whether its children should be visited too.
func (r *rewriter) visit(n ast.Node, stack []ast.Node) bool {
	switch n := n.(type) {
	case *ast.ImportSpec:
		return false
	case *ast.SelectorExpr:
		if target, ok := r.importPathOf(n.X); ok {
			r.rewriteName(n, target, n.Sel.Name, stack)
			return false
		}
		r.rewriteMember(n.Sel, n, stack)
	case *ast.Ident:
		r.rewriteIdent(n, stack)
	case *ast.BasicLit:
		r.checkDriverLiteral(n, stack)
	case *ast.CompositeLit:
		if name := seataType(r.typeOf(n)); name == "tm.GtxConfig" && len(n.Elts) > 0 {
			if _, keyed := n.Elts[0].(*ast.KeyValueExpr); !keyed {
				r.addManualTask(n, "tm.GtxConfig", "name the fields: those of tm.Options are in another order")
			}
		}
	case *ast.CallExpr:
		r.checkProxyArguments(n)
		r.checkContextlessWrite(n)
	}
	return true
}

// rewriteName handles a reference n to an exported name of the package importPath. A name of seata-go is rewritten by its
// rule, or becomes a manual task if there is no rule.
func (r *rewriter) rewriteName(n ast.Expr, importPath, name string, stack []ast.Node) {
	subPath, ok := seataPackage(importPath)
	switch {
	case ok:
		key := subPath + "." + name
		if rule := rules[key]; rule != nil {
			rule(r, n, stack)
			return
		}
		r.addManualTask(n, key, adviceOn(subPath))
	case importPath == "database/sql" && name == "Open":
		r.rewriteSQLOpen(n, stack)
	}
}

// importPathOf returns the import path of the package that n refers to. ok is false if n is not a package name.
func (r *rewriter) importPathOf(n ast.Expr) (target string, ok bool) {
	id, ok := n.(*ast.Ident)
	if !ok {
		return "", false
	}
	if object := r.info.Uses[id]; object != nil {
		p, ok := object.(*types.PkgName)
		if !ok {
			return "", false
		}
		return p.Imported().Path(), true
	}
	if id.Obj != nil { // the parser has found a variable of that name
		return "", false
	}
	target, ok = r.importPathsByName[id.Name]
	return target, ok
}

// rewriteIdent handles an unqualified identifier, which may be a name from a dot import, a key in a composite literal, or an
// embedded field.
func (r *rewriter) rewriteIdent(n *ast.Ident, stack []ast.Node) {
	object := r.info.Uses[n]
	if object == nil || object.Pkg() == nil {
		return
	}
	if _, ok := seataPackage(object.Pkg().Path()); ok && object.Parent() == object.Pkg().Scope() {
		r.rewriteName(n, object.Pkg().Path(), object.Name(), stack)
		return
	}
	if selector, ok := parent(stack).(*ast.SelectorExpr); ok && selector.Sel == n {
		return // visit has already handled the selector
	}
	r.rewriteMember(n, n, stack)
}

// rewriteMember handles a reference to a field or method, by applying memberRules or renamedTypes. sel is the member's name,
// and n is the whole expression.
func (r *rewriter) rewriteMember(sel *ast.Ident, n ast.Expr, stack []ast.Node) {
	object := r.info.Uses[sel]
	if key := r.loader.members[object]; key != "" {
		if rule := memberRules[key]; rule != nil {
			rule(r, n, stack)
		}
		return
	}
	if field, ok := object.(*types.Var); ok && field.Embedded() {
		if name := renamedTypes[seataType(field.Type())]; name != "" {
			r.replace(sel, name)
		}
		return
	}
	// The remaining case is a member of a seata-go type that the type checker could
	// not resolve. The checker sees only stubs of seata-go, which omit such members.
	selector, ok := n.(*ast.SelectorExpr)
	if !ok || object != nil {
		return
	}
	if owner := seataType(r.typeOf(selector.X)); owner != "" {
		r.addManualTask(n, owner+"."+sel.Name, "there is no such field or method here")
	}
}

// checkProxyArguments adds a manual task if call passes a TCC proxy to a function whose source is not available. The proxy's type
// changes, and the function may not accept the new type.
func (r *rewriter) checkProxyArguments(call *ast.CallExpr) {
	if signature, ok := r.typeOf(call.Fun).(*types.Signature); ok && signature.Params().Len() > 0 {
		return // the function is declared in the tree or in seata-go
	}
	for _, argument := range call.Args {
		if seataType(r.typeOf(argument)) == "rm/tcc.TCCServiceProxy" {
			r.addManualTask(call, "rm/tcc.TCCServiceProxy", "see whether this function takes a *tcc.ServiceHandle; for Dubbo, offer the service as docs/dubbo.md says")
		}
	}
}

func (r *rewriter) typeOf(n ast.Expr) types.Type {
	if t := r.info.TypeOf(n); t != nil {
		return t
	}
	return types.Typ[types.Invalid]
}

// constantString returns the value of n if it is a constant string.
func (r *rewriter) constantString(n ast.Expr) (text string, ok bool) {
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
func (r *rewriter) replace(n ast.Node, text string) { r.replaceRange(n.Pos(), n.End(), text) }

func (r *rewriter) insert(at token.Pos, text string) { r.replaceRange(at, at, text) }

// replaceRange adds an edit that replaces the source from start to end with text.
func (r *rewriter) replaceRange(start, end token.Pos, text string) {
	r.edits = append(r.edits, edit{r.tokenFile.Offset(start), r.tokenFile.Offset(end), text})
}

// addManualTask adds a manual task at the line of n.
func (r *rewriter) addManualTask(n ast.Node, subject, instruction string) {
	r.manualTasks = append(r.manualTasks, Left{File: r.source.name, Line: r.line(n.Pos()), What: subject, Do: instruction})
}

// line returns the physical line number of a position, ignoring //line directives.
func (r *rewriter) line(at token.Pos) int { return r.tokenFile.PositionFor(at, false).Line }

// contextExpr returns the expression to pass as the context of a new call: ctx if a context variable of that name is in
// scope, and otherwise context.Background().
func (r *rewriter) contextExpr(at token.Pos) string {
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

// applyEdits returns text with the edits applied. It returns an error if two edits overlap.
func applyEdits(text []byte, edits []edit) ([]byte, error) {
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
