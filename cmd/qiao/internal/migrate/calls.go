package migrate

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

// This file has the rules with which "qiao migrate" rewrites a program's uses of
// seata-go's SQL drivers and logger. A rule gets a node n of the syntax tree and its
// ancestors in stack. It records text edits, or a manual task: an instruction for
// the user.
//
// In replacement text, a name with a dollar sign, such as $datasource, is a
// placeholder for a package that is imported later. $holder is a generated package
// that holds the program's Qiao client.

// drivers maps the names of seata-go's SQL drivers to the equivalent datasource.Config: its Driver, and the source text
// of further fields. With SeataGo set, migrated services and remaining seata-go services on the same database respect
// each other's row locks.
var drivers = map[string]struct{ driver, more string }{
	"seata-at-mysql":    {"mysql", ", SeataGo: true"},
	"seata-xa-mysql":    {"mysql", ", Mode: $datasource.XA, SeataGo: true"},
	"seata-at-postgres": {"pgx", ""},
	"seata-xa-postgres": {"pgx", ", Mode: $datasource.XA"},
}

// rewriteSQLOpen rewrites a call of sql.Open to datasource.Open if the call names one of seata-go's drivers.
func (r *rewriter) rewriteSQLOpen(n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 2 {
		return
	}
	name, _ := r.constantString(call.Args[0])
	d, ok := drivers[name]
	if !ok {
		return
	}
	r.opensDatabase = true
	dsn := call.Args[1]
	r.replaceRange(n.Pos(), dsn.Pos(), "$datasource.Open("+r.contextExpr(n.Pos())+", $holder.RM(), $datasource.Config{Driver: \""+d.driver+"\", DSN: ")
	r.insert(dsn.End(), d.more+"}")
	if d.driver == "pgx" {
		r.addPgxImportTask()
	}
}

// addPgxImportTask adds a manual task to import the pgx driver, at most once per file.
func (r *rewriter) addPgxImportTask() {
	const instruction = `import _ "github.com/jackc/pgx/v5/stdlib", the driver pgx, in a package of the program`
	for _, l := range r.manualTasks {
		if l.Do == instruction {
			return
		}
	}
	r.addManualTask(r.file.Name, "", instruction)
}

// isSQLOpenDriverArg reports whether n is the driver name argument of a call to sql.Open. rewriteSQLOpen rewrites such
// calls as a whole.
func (r *rewriter) isSQLOpenDriverArg(n ast.Node, stack []ast.Node) bool {
	call, ok := parent(stack).(*ast.CallExpr)
	if !ok || len(call.Args) != 2 || call.Args[0] != n {
		return false
	}
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || selector.Sel.Name != "Open" {
		return false
	}
	target, ok := r.importPathOf(selector.X)
	return ok && target == "database/sql"
}

// driverConstant returns a rule that replaces one of seata-go's driver name
// constants with the string name. If the name is used outside of sql.Open, for
// example passed to a framework, the migrated program must register a driver under
// that name. A use that only initializes a constant or variable does not cause a
// registration.
func driverConstant(name string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if r.isSQLOpenDriverArg(n, stack) {
			return
		}
		r.replace(n, `"`+name+`"`)
		if _, declared := parent(stack).(*ast.ValueSpec); !declared {
			r.registerDriver(n, name)
		}
	}
}

// checkDriverLiteral is like driverConstant, but handles a driver name that is written as a string literal.
func (r *rewriter) checkDriverLiteral(n *ast.BasicLit, stack []ast.Node) {
	name := strings.Trim(n.Value, "\"`")
	if _, ok := drivers[name]; !ok || n.Kind != token.STRING {
		return
	}
	if r.isSQLOpenDriverArg(n, stack) {
		return
	}
	if _, declared := parent(stack).(*ast.ValueSpec); !declared && !isRegistration(stack) {
		r.registerDriver(n, name)
	}
}

// isRegistration reports whether the current node is an argument of a call named Register, such as datasource.Register.
// That means that the program has already been rewritten.
func isRegistration(stack []ast.Node) bool {
	call, ok := parent(stack).(*ast.CallExpr)
	if !ok {
		return false
	}
	selector, ok := call.Fun.(*ast.SelectorExpr)
	return ok && selector.Sel.Name == "Register"
}

// registerDriver arranges for a driver to be registered under name. The generated client package registers MySQL drivers. For
// PostgreSQL it is a manual task.
func (r *rewriter) registerDriver(n ast.Expr, name string) {
	r.opensDatabase = true
	if drivers[name].driver == "mysql" {
		r.drivers[name] = true
		return
	}
	r.addManualTask(n, name, "register the driver under this name when the program starts: datasource.Register")
}

// slogRule returns a rule that rewrites a call of seata-go's logger to log/slog. For example, log.Infof("n=%d", n) becomes
// slog.Info(fmt.Sprintf("n=%d", n)).
func slogRule(level string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		call := callOf(n, stack)
		if call == nil {
			r.reportFunctionValue(n)
			return
		}
		r.replace(n, "$slog."+level)
		formatted := strings.HasSuffix(nameOf(n), "f")
		if len(call.Args) == 0 {
			return
		}
		if len(call.Args) == 1 && r.isPlainMessage(call.Args[0], formatted) {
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

// fatalLogRule returns a rule that rewrites Fatalf or Panicf to the standard log package. A single argument that is not
// a constant is not treated as a format, so the call then becomes Fatal or Panic.
func fatalLogRule(name string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if call := callOf(n, stack); call != nil && len(call.Args) == 1 {
			if _, constant := r.constantString(call.Args[0]); !constant {
				r.replace(n, "$log."+name)
				return
			}
		}
		r.replace(n, "$log."+name+"f")
	}
}

// isPlainMessage reports whether the argument n can be passed to slog as it is,
// without fmt.Sprint or fmt.Sprintf. format is true if n is a format string. A
// format string is plain unless it is a constant that contains "%". Any other
// argument is plain if it is a string.
func (r *rewriter) isPlainMessage(n ast.Expr, format bool) bool {
	text, constant := r.constantString(n)
	basic, ok := r.typeOf(n).Underlying().(*types.Basic)
	if format {
		return !strings.Contains(text, "%")
	}
	isString := ok && basic.Info()&types.IsString != 0
	return constant || isString
}
