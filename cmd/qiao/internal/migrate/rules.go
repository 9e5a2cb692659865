package migrate

import (
	"go/ast"
	"strings"
)

// rule rewrites one use n of a name from seata-go. stack holds the ancestors of n, outermost first.
type rule func(r *rewriter, n ast.Expr, stack []ast.Node)

// rules maps the exported names of seata-go to their rules. A key is the package's path below pkg/, a dot, and the
// name. docs/from-seata-go.md shows calls before and after the migration, and a test checks those examples against
// these rules.
var rules = map[string]rule{
	"client.InitPath": becomes("$holder.Open"),
	"client.Init":     callBecomes(`$holder.Open($os.Getenv("SEATA_GO_CONFIG_PATH"))`),

	"tm.WithGlobalTx":          withGlobalTx,
	"tm.GtxConfig":             becomes("$tm.Options"),
	"tm.Propagation":           becomes("$tm.Propagation"),
	"tm.Required":              becomes("$tm.Required"),
	"tm.RequiresNew":           becomes("$tm.RequiresNew"),
	"tm.NotSupported":          becomes("$tm.NotSupported"),
	"tm.Supports":              becomes("$tm.Supports"),
	"tm.Never":                 becomes("$tm.Never"),
	"tm.Mandatory":             becomes("$tm.Mandatory"),
	"tm.CallbackWithCtx":       becomes("func($context.Context) error"),
	"tm.GetXID":                becomes("$xid.FromContext"),
	"tm.IsGlobalTx":            isGlobalTx,
	"tm.BusinessActionContext": becomes("$tcc.BusinessActionContext"),

	"tm.SetXID":                   byHand("ctx = xid.NewContext(ctx, x) puts an XID into a context; the packages below client do it for HTTP, gRPC, gin, Connect and Dubbo"),
	"tm.InitSeataContext":         byHand("not needed: every context can carry a transaction"),
	"tm.GetTxName":                byHand("a context carries the XID alone; a tm.Hook is told the name"),
	"tm.GetBusinessActionContext": byHand("tcc.BranchFrom(ctx) returns the branch"),

	"rm.TwoPhaseInterface":      becomes("$tcc.Service"),
	"rm/tcc.NewTCCServiceProxy": newTCCServiceProxy,
	"rm/tcc.TCCServiceProxy":    becomes("$tcc.ServiceHandle"),
	"rm/tcc/fence.WithFence":    byHand("the fence begins the local transaction itself: register a fence.Guard of an action whose functions get it (docs/tcc.md)"),

	"datasource/sql.SeataATMySQLDriver":    driverConstant("seata-at-mysql"),
	"datasource/sql.SeataXAMySQLDriver":    driverConstant("seata-xa-mysql"),
	"datasource/sql.SeataATPostgresDriver": driverConstant("seata-at-postgres"),
	"datasource/sql.SeataXAPostgresDriver": driverConstant("seata-xa-postgres"),

	"integration/gin.TransactionMiddleware":         ginMiddleware,
	"integration/grpc.ClientTransactionInterceptor": becomes("$grpc.UnaryClient"),
	"integration/grpc.ServerTransactionInterceptor": becomes("$grpc.UnaryServer($carry.Policy{})"),

	"constant.XidKey":          becomes("$xid.Key"),
	"constant.XidKeyLowercase": becomes(`"tx_xid"`),
	"constant.SeataXidKey":     becomes(`"SEATA_XID"`),
	"constant.BranchTypeKey":   becomes("$xid.KeyBranchType"),

	"util/log.Debug":  logs("Debug"),
	"util/log.Debugf": logs("Debug"),
	"util/log.Info":   logs("Info"),
	"util/log.Infof":  logs("Info"),
	"util/log.Warn":   logs("Warn"),
	"util/log.Warnf":  logs("Warn"),
	"util/log.Error":  logs("Error"),
	"util/log.Errorf": logs("Error"),
	"util/log.Fatal":  becomes("$log.Fatal"),
	"util/log.Fatalf": logsAndEnds("Fatal"),
	"util/log.Panic":  becomes("$log.Panic"),
	"util/log.Panicf": logsAndEnds("Panic"),
}

// memberRules holds the rules for fields and methods. Members without a rule are left unchanged.
var memberRules = map[string]rule{
	"tm.BusinessActionContext.Xid":           renamed("XID"),
	"tm.BusinessActionContext.BranchId":      renamed("BranchID"),
	"tm.BusinessActionContext.ActionContext": byHand("its values are JSON here: read one with Get(name, &value)"),
	"tm.BusinessActionContext.IsDelayReport": byHand("has no counterpart: remove it"),
	"tm.BusinessActionContext.IsUpdated":     byHand("has no counterpart: remove it"),
	"tm.GtxConfig.LockRetryInternal":         noLockRetry,
	"tm.GtxConfig.LockRetryTimes":            noLockRetry,
	"rm/tcc.TCCServiceProxy.Prepare":         prepare,
}

// renamedTypes maps seata-go types to the names of their replacements. An embedded field is named after its type, so
// references to the field must be renamed too.
var renamedTypes = map[string]string{"rm/tcc.TCCServiceProxy": "ServiceHandle"}

// advice holds the instructions for names that have no rule. The first entry whose prefix matches the package's path
// applies.
var advice = []struct{ prefix, do string }{
	{"saga", "Seata's state machines run in package saga: see docs/saga.md"},
	{"integration/dubbo", "register the filters of package client/dubbo: see docs/dubbo.md"},
	{"rm/tcc/fence", "see package rm/tcc/fence and docs/tcc.md"},
	{"client", "client.Config has the settings: see docs/from-seata-go.md"},
	{"util", "a helper of seata-go: use another library, or a copy of your own"},
	{"", "Qiao has no counterpart under a fixed name: see docs/from-seata-go.md"},
}

func adviceOn(pkg string) string {
	for _, a := range advice {
		if strings.HasPrefix(pkg, a.prefix) {
			return a.do
		}
	}
	panic("the last prefix is empty")
}

// becomes returns a rule that replaces the name with text.
func becomes(text string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) { r.replace(n, text) }
}

// callBecomes returns a rule that replaces a whole call, which has no arguments, with text.
func callBecomes(text string) rule {
	return func(r *rewriter, n ast.Expr, stack []ast.Node) {
		if call := callOf(n, stack); call != nil {
			r.replace(call, text)
			return
		}
		r.asValue(n)
	}
}

// manualTaskRule returns a rule that changes nothing, and adds a manual task with the given instruction.
func byHand(do string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) { r.leave(n, string(r.written(n)), do) }
}

// renameMemberRule returns a rule that gives a field or method a new name.
func renamed(name string) rule {
	return func(r *rewriter, n ast.Expr, _ []ast.Node) {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			n = selector.Sel
		}
		r.replace(n, name)
	}
}

// asValue adds a manual task for a function that is used as a value and not called. It cannot be replaced
// automatically, because its counterpart has different parameters.
func (r *rewriter) asValue(n ast.Expr) {
	r.leave(n, string(r.written(n)), "its counterpart has other parameters: wrap it in a function of your own")
}

// written returns the source text of a node.
func (r *rewriter) written(n ast.Node) []byte {
	return r.text[r.tok.Offset(n.Pos()):r.tok.Offset(n.End())]
}

// withGlobalTx rewrites tm.WithGlobalTx to Manager.Run, which takes its options by value and not by pointer.
func withGlobalTx(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 3 {
		r.asValue(n)
		return
	}
	r.replace(n, "$holder.TM().Run")
	switch options := call.Args[1].(type) {
	case *ast.UnaryExpr: // &tm.GtxConfig{…}
		r.between(options.Pos(), options.X.Pos(), "")
	default:
		r.insert(options.Pos(), "*")
	}
}

// isGlobalTx rewrites tm.IsGlobalTx(ctx) to xid.FromContext(ctx) != "".
func isGlobalTx(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.asValue(n)
		return
	}
	before := ""
	after := ` != ""`
	switch around := stack[max(0, len(stack)-2)].(type) {
	case *ast.UnaryExpr: // the only unary operator for a bool is !
		r.between(around.Pos(), call.Pos(), "")
		after = ` == ""`
	case *ast.BinaryExpr:
		before = "("
		after += ")"
	}
	r.replace(n, before+"$xid.FromContext")
	r.insert(call.End(), after)
}

// newTCCServiceProxy rewrites tcc.NewTCCServiceProxy to tcc.RegisterService, which also takes a context and the
// resource manager.
func newTCCServiceProxy(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil || len(call.Args) != 1 {
		r.asValue(n)
		return
	}
	r.replace(n, "$tcc.RegisterService")
	r.insert(call.Args[0].Pos(), r.context(n.Pos())+", $holder.RM(), ")
}

// prepare adapts a call of a TCC proxy's Prepare method. In seata-go the method returns a value and an error. In Qiao
// it returns only an error, so the first result must be dropped or replaced.
func prepare(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.asValue(n)
		return
	}
	switch around := stack[max(0, len(stack)-2)].(type) {
	case *ast.ExprStmt, *ast.GoStmt, *ast.DeferStmt:
	case *ast.ReturnStmt:
		r.insert(call.Pos(), "true, ")
	case *ast.AssignStmt:
		if first, ok := around.Lhs[0].(*ast.Ident); ok && first.Name == "_" && len(around.Lhs) == 2 {
			r.between(first.Pos(), around.Lhs[1].Pos(), "")
			return
		}
		r.insert(call.Pos(), "any(true), ")
		r.leave(n, string(r.written(n)), "returns an error alone, which is nil when the try has succeeded: remove the other value")
	default:
		r.leave(n, string(r.written(n)), "returns an error alone, which is nil when the try has succeeded")
	}
}

// noLockRetry removes a lock retry field from a GtxConfig literal, and adds a manual task that names the equivalent
// setting.
func noLockRetry(r *rewriter, n ast.Expr, stack []ast.Node) {
	const do = "datasource.Config.LockWait says how long a statement waits for rows"
	r.leave(n, "tm.GtxConfig."+nameOf(n), do)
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
			r.between(pair.Pos(), literal.Elts[i+1].Pos(), "")
		case i > 0:
			r.between(literal.Elts[i-1].End(), pair.End(), "")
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

// ginMiddleware replaces seata-go's gin middleware with Qiao's. It also sets ContextWithFallback on the router, so that
// a handler's *gin.Context exposes the request's context, which carries the transaction.
func ginMiddleware(r *rewriter, n ast.Expr, stack []ast.Node) {
	call := callOf(n, stack)
	if call == nil {
		r.asValue(n)
		return
	}
	r.replace(call, "$gin.Middleware($carry.Policy{})")
	if r.fallsBack {
		return
	}
	if statement, router := r.ginRouterOf(stack); router != nil {
		r.insert(statement.Pos(), string(r.written(router))+".ContextWithFallback = true\n"+r.indent(statement))
		r.fallsBack = true
		return
	}
	r.leave(n, ginFallback, "set ContextWithFallback of gin's router, or have the handlers pass c.Request.Context() on: a *gin.Context has no transaction otherwise")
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
	lineStart := r.tok.LineStart(r.line(n.Pos()))
	prefix := string(r.text[r.tok.Offset(lineStart):r.tok.Offset(n.Pos())])
	return prefix[:len(prefix)-len(strings.TrimLeft(prefix, " \t"))]
}
