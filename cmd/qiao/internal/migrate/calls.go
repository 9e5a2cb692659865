package migrate

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

// drivers are what the names of seata-go's drivers stand for: the fields of a datasource.Config.
// With SeataGo both respect each other's row locks while services of seata-go are left on the database.
var drivers = map[string]struct{ driver, more string }{
	"seata-at-mysql":    {"mysql", ", SeataGo: true"},
	"seata-xa-mysql":    {"mysql", ", Mode: $datasource.XA, SeataGo: true"},
	"seata-at-postgres": {"pgx", ""},
	"seata-xa-postgres": {"pgx", ", Mode: $datasource.XA"},
}

// open rewrites sql.Open with one of seata-go's drivers.
func (r *rewriter) open(n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 2 {
		return
	}
	name, _ := r.textOf(call.Args[0])
	d, ok := drivers[name]
	if !ok {
		return
	}
	dsn := call.Args[1]
	r.between(n.Pos(), dsn.Pos(), "$datasource.Open("+r.context(n.Pos())+", $holder.RM(), $datasource.Config{Driver: \""+d.driver+"\", DSN: ")
	r.insert(dsn.End(), d.more+"}")
	if d.driver == "pgx" {
		r.needsPgx()
	}
}

func (r *rewriter) needsPgx() {
	const do = `import _ "github.com/jackc/pgx/v5/stdlib", the driver pgx, in a package of the program`
	for _, l := range r.left {
		if l.Do == do {
			return
		}
	}
	r.leave(r.file.Name, "", do)
}

// opens reports whether n is the driver's name in a sql.Open that is rewritten.
func (r *rewriter) opens(n ast.Node, stack []ast.Node) bool {
	call, ok := parent(stack).(*ast.CallExpr)
	if !ok || len(call.Args) != 2 || call.Args[0] != n {
		return false
	}
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || selector.Sel.Name != "Open" {
		return false
	}
	target, ok := r.imported(selector.X)
	return ok && target == "database/sql"
}

// driverConstant is the name of a driver. Where a framework gets it, the program registers a driver of that name.
func driverConstant(name string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if r.opens(n, stack) {
			return
		}
		r.replace(n, `"`+name+`"`)
		if _, declared := parent(stack).(*ast.ValueSpec); !declared {
			r.register(n, name)
		}
	}
}

// driverName handles a name that is written out.
func (r *rewriter) driverName(n *ast.BasicLit, stack []ast.Node) {
	name := strings.Trim(n.Value, "\"`")
	if _, ok := drivers[name]; !ok || n.Kind != token.STRING || r.opens(n, stack) {
		return
	}
	if _, declared := parent(stack).(*ast.ValueSpec); !declared && !isRegistration(stack) {
		r.register(n, name)
	}
}

// isRegistration reports whether a node is an argument of datasource.Register, so that the program is rewritten already.
func isRegistration(stack []ast.Node) bool {
	call, ok := parent(stack).(*ast.CallExpr)
	if !ok {
		return false
	}
	selector, ok := call.Fun.(*ast.SelectorExpr)
	return ok && selector.Sel.Name == "Register"
}

func (r *rewriter) register(n ast.Expr, name string) {
	if drivers[name].driver == "mysql" {
		r.drivers[name] = true
		return
	}
	r.leave(n, name, "register the driver under this name when the program starts: datasource.Register")
}

// logs rewrites a line for seata-go's log to one of log/slog.
func logs(level string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		call := callOf(n, stack)
		if call == nil {
			r.asValue(n)
			return
		}
		r.replace(n, "$slog."+level)
		formatted := strings.HasSuffix(nameOf(n), "f")
		if len(call.Args) == 0 || len(call.Args) == 1 && r.isPlain(call.Args[0], formatted) {
			return
		}
		text := "$fmt.Sprint("
		if formatted {
			text = "$fmt.Sprintf("
		}
		r.insert(call.Args[0].Pos(), text)
		r.insert(call.Rparen, ")")
	}
}

// logsAndEnds is for Fatalf and Panicf. A text that is no constant is no format.
func logsAndEnds(name string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if call := callOf(n, stack); call != nil && len(call.Args) == 1 {
			if _, constant := r.textOf(call.Args[0]); !constant {
				r.replace(n, "$log."+name)
				return
			}
		}
		r.replace(n, "$log."+name+"f")
	}
}

// isPlain reports whether an argument is a text that is logged as it is.
func (r *rewriter) isPlain(n ast.Expr, format bool) bool {
	text, constant := r.textOf(n)
	basic, ok := r.typeOf(n).Underlying().(*types.Basic)
	return (constant || format || ok && basic.Info()&types.IsString != 0) && !(format && strings.Contains(text, "%"))
}
