package migrate

import (
	"go/ast"
	"strings"
)

// This file has the rules with which "qiao migrate" rewrites a program from seata-go
// to Qiao's SDK. A rule records text edits, or a manual task: an instruction for the
// user.
//
// In replacement text, a name with a dollar sign, such as $tm, is a placeholder for
// a package that is imported later. $holder is a generated package that holds the
// program's Qiao client.

// rule rewrites one use n of a name from seata-go. stack holds the ancestors of n, outermost first.
type rule func(r *rewriter, n ast.Expr, stack []ast.Node)

// rules maps the exported names of seata-go to their rules. A key is the package's path below pkg/, a dot, and the
// name. docs/moving.md shows calls before and after the migration, and a test checks those examples against
// these rules.
var rules = map[string]rule{
	"client.InitPath": replaceNameRule("$holder.Open"),
	"client.Init":     replaceCallRule(`$holder.Open($os.Getenv("SEATA_GO_CONFIG_PATH"))`),

	"tm.WithGlobalTx":          rewriteWithGlobalTx,
	"tm.GtxConfig":             replaceNameRule("$tm.Options"),
	"tm.Propagation":           replaceNameRule("$tm.Propagation"),
	"tm.Required":              replaceNameRule("$tm.Required"),
	"tm.RequiresNew":           replaceNameRule("$tm.RequiresNew"),
	"tm.NotSupported":          replaceNameRule("$tm.NotSupported"),
	"tm.Supports":              replaceNameRule("$tm.Supports"),
	"tm.Never":                 replaceNameRule("$tm.Never"),
	"tm.Mandatory":             replaceNameRule("$tm.Mandatory"),
	"tm.CallbackWithCtx":       replaceNameRule("func($context.Context) error"),
	"tm.GetXID":                replaceNameRule("$xid.FromContext"),
	"tm.IsGlobalTx":            rewriteIsGlobalTx,
	"tm.BusinessActionContext": replaceNameRule("$tcc.BusinessActionContext"),

	"tm.SetXID":                   manualTaskRule("ctx = xid.NewContext(ctx, x) puts an XID into a context; the packages below client do it for HTTP, gRPC, gin, Connect and Dubbo"),
	"tm.InitSeataContext":         manualTaskRule("not needed: every context can carry a transaction"),
	"tm.GetTxName":                manualTaskRule("a context carries the XID alone; a tm.Hook is told the name"),
	"tm.GetBusinessActionContext": manualTaskRule("tcc.BranchFrom(ctx) returns the branch"),

	"rm.TwoPhaseInterface":      replaceNameRule("$tcc.Service"),
	"rm/tcc.NewTCCServiceProxy": rewriteNewTCCServiceProxy,
	"rm/tcc.TCCServiceProxy":    replaceNameRule("$tcc.ServiceHandle"),
	"rm/tcc/fence.WithFence":    manualTaskRule("the fence begins the local transaction itself: register a fence.Guard of an action whose functions get it (docs/tcc.md)"),

	"datasource/sql.SeataATMySQLDriver":    driverConstant("seata-at-mysql"),
	"datasource/sql.SeataXAMySQLDriver":    driverConstant("seata-xa-mysql"),
	"datasource/sql.SeataATPostgresDriver": driverConstant("seata-at-postgres"),
	"datasource/sql.SeataXAPostgresDriver": driverConstant("seata-xa-postgres"),

	"integration/gin.TransactionMiddleware":         rewriteGinMiddleware,
	"integration/grpc.ClientTransactionInterceptor": replaceNameRule("$grpc.UnaryClient"),
	"integration/grpc.ServerTransactionInterceptor": replaceNameRule("$grpc.UnaryServer($carry.Policy{})"),

	"constant.XidKey":          replaceNameRule("$xid.Key"),
	"constant.XidKeyLowercase": replaceNameRule(`"tx_xid"`),
	"constant.SeataXidKey":     replaceNameRule(`"SEATA_XID"`),
	"constant.BranchTypeKey":   replaceNameRule("$xid.KeyBranchType"),

	"util/log.Debug":  slogRule("Debug"),
	"util/log.Debugf": slogRule("Debug"),
	"util/log.Info":   slogRule("Info"),
	"util/log.Infof":  slogRule("Info"),
	"util/log.Warn":   slogRule("Warn"),
	"util/log.Warnf":  slogRule("Warn"),
	"util/log.Error":  slogRule("Error"),
	"util/log.Errorf": slogRule("Error"),
	"util/log.Fatal":  replaceNameRule("$log.Fatal"),
	"util/log.Fatalf": fatalLogRule("Fatal"),
	"util/log.Panic":  replaceNameRule("$log.Panic"),
	"util/log.Panicf": fatalLogRule("Panic"),
}

// memberRules holds the rules for fields and methods. Members without a rule are left unchanged.
var memberRules = map[string]rule{
	"tm.BusinessActionContext.Xid":           renameMemberRule("XID"),
	"tm.BusinessActionContext.BranchId":      renameMemberRule("BranchID"),
	"tm.BusinessActionContext.ActionContext": manualTaskRule("its values are JSON here: read one with Get(name, &value)"),
	"tm.BusinessActionContext.IsDelayReport": manualTaskRule("has no counterpart: remove it"),
	"tm.BusinessActionContext.IsUpdated":     manualTaskRule("has no counterpart: remove it"),
	"tm.GtxConfig.LockRetryInternal":         removeLockRetryField,
	"tm.GtxConfig.LockRetryTimes":            removeLockRetryField,
	"rm/tcc.TCCServiceProxy.Prepare":         rewritePrepare,
}

// renamedTypes maps seata-go types to the names of their replacements. An embedded field is named after its type, so
// references to the field must be renamed too.
var renamedTypes = map[string]string{"rm/tcc.TCCServiceProxy": "ServiceHandle"}

// advice holds the instructions for names that have no rule. The first entry whose prefix matches the package's path
// applies.
var advice = []struct{ prefix, do string }{
	{"saga", "Seata's state machines run in package saga: see docs/saga.md"},
	{"integration/dubbo", "remove it; " + callDubboSetup},
	{"rm/tcc/fence", "see package rm/tcc/fence and docs/tcc.md"},
	{"client", "client.Config has the settings: see docs/moving.md"},
	{"util", "a helper of seata-go: use another library, or a copy of your own"},
	{"", "Qiao has no counterpart under a fixed name: see docs/moving.md"},
}

func adviceOn(pkg string) string {
	for _, a := range advice {
		if strings.HasPrefix(pkg, a.prefix) {
			return a.do
		}
	}
	panic("the last prefix is empty")
}

// replaceNameRule returns a rule that replaces the name with text.
func replaceNameRule(text string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) { r.replace(n, text) }
}

// replaceCallRule returns a rule that replaces a whole call, which has no arguments, with text.
func replaceCallRule(text string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if call := callOf(n, stack); call != nil {
			r.replace(call, text)
			return
		}
		r.reportFunctionValue(n)
	}
}

// manualTaskRule returns a rule that changes nothing, and adds a manual task with the given instruction.
func manualTaskRule(instruction string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) { r.addManualTask(n, string(r.sourceText(n)), instruction) }
}

// renameMemberRule returns a rule that gives a field or method a new name.
func renameMemberRule(name string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			n = selector.Sel
		}
		r.replace(n, name)
	}
}

// reportFunctionValue adds a manual task for a function that is used as a value and not called. It cannot be replaced
// automatically, because its counterpart has different parameters.
func (r *rewriter) reportFunctionValue(n ast.Expr) {
	r.addManualTask(n, string(r.sourceText(n)), "its counterpart has other parameters: wrap it in a function of your own")
}

// sourceText returns the source text of a node.
func (r *rewriter) sourceText(n ast.Node) []byte {
	return r.text[r.tokenFile.Offset(n.Pos()):r.tokenFile.Offset(n.End())]
}

// rewriteWithGlobalTx rewrites tm.WithGlobalTx to Manager.Run, which takes its options by value and not by pointer.
func rewriteWithGlobalTx(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 3 {
		r.reportFunctionValue(n)
		return
	}
	r.replace(n, "$holder.TM().Run")
	switch options := call.Args[1].(type) {
	case *ast.UnaryExpr: // &tm.GtxConfig{…}
		r.replaceRange(options.Pos(), options.X.Pos(), "")
	default:
		r.insert(options.Pos(), "*")
	}
}

// rewriteIsGlobalTx rewrites tm.IsGlobalTx(ctx) to xid.FromContext(ctx) != "".
func rewriteIsGlobalTx(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.reportFunctionValue(n)
		return
	}
	before := ""
	after := ` != ""`
	// The last element of stack is the call, so the element before it encloses the
	// call. Turn !IsGlobalTx(ctx) into a comparison with ==, and parenthesize the
	// comparison inside of a binary expression.
	switch enclosing := stack[max(0, len(stack)-2)].(type) {
	case *ast.UnaryExpr: // the only unary operator for a bool is !
		r.replaceRange(enclosing.Pos(), call.Pos(), "")
		after = ` == ""`
	case *ast.BinaryExpr:
		before = "("
		after += ")"
	}
	r.replace(n, before+"$xid.FromContext")
	r.insert(call.End(), after)
}

// rewriteNewTCCServiceProxy rewrites tcc.NewTCCServiceProxy to tcc.RegisterService, which also takes a context and the
// resource manager.
func rewriteNewTCCServiceProxy(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 1 {
		r.reportFunctionValue(n)
		return
	}
	r.replace(n, "$tcc.RegisterService")
	r.insert(call.Args[0].Pos(), r.contextExpr(n.Pos())+", $holder.RM(), ")
}

// rewritePrepare adapts a call of a TCC proxy's Prepare method. In seata-go the method returns a value and an error. In Qiao
// it returns only an error, so the first result must be dropped or replaced.
func rewritePrepare(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.reportFunctionValue(n)
		return
	}
	// The last element of stack is the call, so the element before it encloses the
	// call. Where the program needs a first result, the constant true stands in for
	// it.
	switch enclosing := stack[max(0, len(stack)-2)].(type) {
	case *ast.ExprStmt, *ast.GoStmt, *ast.DeferStmt: // the results are not used
	case *ast.ReturnStmt:
		r.insert(call.Pos(), "true, ")
	case *ast.AssignStmt:
		if first, ok := enclosing.Lhs[0].(*ast.Ident); ok && first.Name == "_" && len(enclosing.Lhs) == 2 {
			r.replaceRange(first.Pos(), enclosing.Lhs[1].Pos(), "")
			return
		}
		r.insert(call.Pos(), "any(true), ")
		r.addManualTask(n, string(r.sourceText(n)), "returns an error alone, which is nil when the try has succeeded: remove the other value")
	default:
		r.addManualTask(n, string(r.sourceText(n)), "returns an error alone, which is nil when the try has succeeded")
	}
}

// removeLockRetryField removes a lock retry field from a GtxConfig literal, and adds a manual task that names the equivalent
// setting.
func removeLockRetryField(r *rewriter, n ast.Expr, stack []ast.Node) {
	const do = "datasource.Config.LockWait says how long a statement waits for rows"
	r.addManualTask(n, "tm.GtxConfig."+nameOf(n), do)
	pair, ok := parent(stack).(*ast.KeyValueExpr)
	if !ok || pair.Key != n {
		return
	}
	literal := stack[len(stack)-2].(*ast.CompositeLit)
	// Remove the pair together with the comma that separates it from the next element, or else from the previous
	// element.
	for i, element := range literal.Elts {
		switch {
		case element != pair:
		case i+1 < len(literal.Elts):
			r.replaceRange(pair.Pos(), literal.Elts[i+1].Pos(), "")
		case i > 0:
			r.replaceRange(literal.Elts[i-1].End(), pair.End(), "")
		default:
			r.replace(pair, "")
		}
	}
}

func nameOf(n ast.Expr) string {
	if selector, ok := n.(*ast.SelectorExpr); ok {
		return selector.Sel.Name
	}
	return n.(*ast.Ident).Name
}

// ginFallback is the Left.What of the task to set ContextWithFallback, which is added if rewriteGinMiddleware cannot
// find the router. rewriteUnit removes these tasks if the package sets the field elsewhere.
const ginFallback = "integration/gin.TransactionMiddleware"

// rewriteGinMiddleware replaces seata-go's gin middleware with Qiao's. It also sets ContextWithFallback on the router, so that
// a handler's *gin.Context exposes the request's context, which carries the transaction.
func rewriteGinMiddleware(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.reportFunctionValue(n)
		return
	}
	r.replace(call, "$gin.Middleware($carry.Policy{})")
	if r.setsContextFallback {
		return
	}
	if statement, router := r.ginRouterOf(stack); router != nil {
		r.insert(statement.Pos(), string(r.sourceText(router))+".ContextWithFallback = true\n"+r.indent(statement))
		r.setsContextFallback = true
		return
	}
	r.addManualTask(n, ginFallback, "set ContextWithFallback of gin's router, or have the handlers pass c.Request.Context() on: a *gin.Context has no transaction otherwise")
}

// ginRouterOf recognizes a statement such as router.Use(gin.TransactionMiddleware()), where router is a
// *gin.Engine. stack holds the ancestors of the middleware's name. It returns the statement and the router, or nil
// for any other code.
func (r *rewriter) ginRouterOf(stack []ast.Node) (statement *ast.ExprStmt, router ast.Expr) {
	if len(stack) < 3 {
		return nil, nil
	}
	use, isCall := stack[len(stack)-2].(*ast.CallExpr)
	statement, isStatement := stack[len(stack)-3].(*ast.ExprStmt)
	if !isCall || !isStatement {
		return nil, nil
	}
	method, ok := use.Fun.(*ast.SelectorExpr)
	if !ok || r.typeOf(method.X).String() != "*github.com/gin-gonic/gin.Engine" {
		return nil, nil
	}
	return statement, method.X
}

// indent returns the indentation of the line on which n starts.
func (r *rewriter) indent(n ast.Node) string {
	lineStart := r.tokenFile.LineStart(r.line(n.Pos()))
	prefix := string(r.text[r.tokenFile.Offset(lineStart):r.tokenFile.Offset(n.Pos())])
	return prefix[:len(prefix)-len(strings.TrimLeft(prefix, " \t"))]
}
