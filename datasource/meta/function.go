package meta

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file finds out whether a statement can run code whose effects a rollback would not undo. A statement reaches such
// code by calling a function, or by naming a view. Either can lead to further functions and views.

// Function describes what a call may do. The call is a function's name, or a relation's, which runs the calls in its
// definition. A property is set if any overload has it.
type Function struct {
	// Writer names a function that may change rows.
	Writer string
	// Dynamic names a function that runs SQL that it builds or is given, and apart from that changes no rows.
	Dynamic string
	// External names a function that is not known to be harmless, and whose effects lie outside of tables, such as
	// pg_notify, lo_put or dblink_exec.
	External string
	// Catches means that the function may hide an error of the functions that it runs. Sets means that it may change
	// session settings.
	Catches, Sets bool
	// Calls lists the calls of a function that is allowed to write. The other fields do not cover these.
	Calls []sqlparse.Call
	// View is set for a view.
	View bool

	// indirect lists the relations that the definition names, and the calls of a view or of a function that is declared
	// not to write.
	indirect []sqlparse.Call
	// hidden is set if the user may not read the definition, and no declaration says that it is harmless.
	hidden bool
	// notifies is set by follow if it has reached pg_notify.
	notifies bool
}

// HiddenTest reports whether a function or view may change rows, although the user may not read its definition.
type HiddenTest func(context.Context, sqlparse.Call) (writes bool, err error)

// Inspect reads what a call may do. It caches nothing. test may be nil for a database that hides no definitions.
func (c *Cache) Inspect(ctx context.Context, conn Queryer, call sqlparse.Call, test HiddenTest) (Function, error) {
	f, err := c.readCall(ctx, conn, call, test)
	if err != nil {
		return f, err
	}
	if err := c.follow(ctx, conn, &f, f.indirect, test); err != nil {
		return f, err
	}
	f.Catches = f.Catches && (f.Dynamic != "" || len(f.Calls) > 0)
	return f, nil
}

// Notifies reports whether a call on PostgreSQL may send a notification, directly or through further calls.
func (c *Cache) Notifies(ctx context.Context, conn Queryer, call sqlparse.Call) (bool, error) {
	var f Function
	err := c.follow(ctx, conn, &f, []sqlparse.Call{call}, nil)
	return f.notifies, err
}

// follow adds to f the side effects of the calls, and of the functions that they call in turn.
func (c *Cache) follow(ctx context.Context, conn Queryer, f *Function, calls []sqlparse.Call, test HiddenTest) error {
	for i := 0; i < len(calls); i++ { // calls grows as the loop finds further calls
		if slices.Contains(calls[:i], calls[i]) {
			continue
		}
		inner, err := c.readCall(ctx, conn, calls[i], test)
		if err != nil {
			return err
		}
		f.Writer = cmp.Or(f.Writer, inner.Writer)
		f.Dynamic = cmp.Or(f.Dynamic, inner.Dynamic)
		f.External = cmp.Or(f.External, inner.External)
		f.Catches = f.Catches || inner.Catches
		f.notifies = f.notifies || inner.External == "pg_notify"
		calls = slices.Concat(calls, inner.Calls, inner.indirect)
	}
	return nil
}

// readCall reads the definitions to which a call may refer, without following the calls in them.
func (c *Cache) readCall(ctx context.Context, conn Queryer, call sqlparse.Call, test HiddenTest) (f Function, err error) {
	switch {
	case c.catalogue.readFunction == nil:
	case call.Relation:
		f, err = c.catalogue.readRelation(ctx, conn, call)
	default:
		f, err = c.catalogue.readFunction(ctx, conn, call)
	}
	if err != nil {
		return f, err
	}
	if containsFold(c.trusted, call.Name+"()") {
		return Function{Sets: f.Sets}, nil
	}
	if f.hidden && f.Writer == "" {
		writes, err := test(ctx, call)
		if writes {
			f.Writer = call.Name
		}
		return f, err
	}
	return f, nil
}

// TrustsFunctions reports whether AcceptTriggers has named a function, whose writes AT then ignores.
func (c *Cache) TrustsFunctions() bool {
	return slices.ContainsFunc(c.trusted, func(name string) bool { return strings.HasSuffix(name, "()") })
}

// addIndirect adds the calls and relations of a text to f.indirect. It returns false if the text cannot be scanned.
func (f *Function) addIndirect(d schema.Dialect, text string) (ok bool) {
	_, calls := sqlparse.Body(d, text)
	relations, ok := sqlparse.Relations(d, text)
	f.indirect = slices.Concat(f.indirect, calls, relations)
	return ok
}

// addBody adds the calls and relations of a function that is allowed to write. It reports whether the body may change rows
// by itself.
func (f *Function) addBody(d schema.Dialect, body string) (writes bool) {
	writes, calls := sqlparse.Body(d, body)
	relations, _ := sqlparse.Relations(d, body)
	f.Calls = append(f.Calls, calls...)
	f.indirect = append(f.indirect, relations...)
	return writes
}

// FunctionRemedy returns the advice for a statement that is refused because the named function may change rows.
func FunctionRemedy(d schema.Dialect, name string) string {
	return "run its statements one by one, or, " + catalogues[d].readOnlyRemedy + "; " + trustRemedy(name)
}

// ExternalRemedy returns the advice for a statement that is refused because of Function.External.
func ExternalRemedy(name string) string {
	return "call it after the global commit, such as in a tm.Hook's AfterCommit; " + trustRemedy(name)
}

func trustRemedy(function string) string {
	return "if a rollback need not undo its work, add " + function + "() to Config.TrustedTriggers"
}
