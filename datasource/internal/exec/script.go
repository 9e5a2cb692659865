package exec

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// splitScript splits a request's text into statements, and parses all of them before
// any runs. A script is such a list of statements. If no statement needs AT's
// protection (undo records, global locks or a check of its reads), splitScript returns the text as a
// single request, so that the driver delivers the results as usual.
func (c *Conn) splitScript(ctx context.Context, scope Scope, r Request) (script []Request, err error) {
	if r.Parsed != nil {
		return []Request{r}, nil
	}
	if err := c.readQuoteMode(ctx, r.SQL); err != nil {
		return nil, err
	}
	var texts []string
	if !pipeline.IsSingle(r.SQL) {
		texts, err = sqlparse.Split(c.dialect.ID(), c.session.QuoteMode(), r.SQL)
		if err != nil {
			return nil, err
		}
	}
	if len(texts) == 1 && c.caps.Embedded {
		// Drop a trailing comment. Some SQLite drivers treat it as a statement, and return its result.
		r.SQL = texts[0]
	}
	if len(texts) < 2 {
		r.Parsed, err = c.parseCached(r.SQL)
		return []Request{r}, c.withServerError(ctx, r, err)
	}

	whole := &sqlparse.Statement{Kind: sqlparse.Local} // stands for the unsplit text
	protected := false
	for i, text := range texts {
		st, err := c.parseCached(text)
		if err != nil {
			return nil, fmt.Errorf("statement %d of the text: %w", i+1, err)
		}
		if st.SetsSQLMode {
			return nil, sqlparse.Refuse("SET sql_mode beside other statements in one text", "run it by itself")
		}
		facts, err := c.factsOf(ctx, scope, st)
		if err != nil {
			return nil, fmt.Errorf("statement %d of the text: %w", i+1, err)
		}
		// Even a query without tables may call a function implicitly. A lookup now might precede a SET TRANSACTION.
		need, _ := c.needOf(ctx, scope) // factsOf has reported its error.
		protected = protected || need != read.None && st.Kind == sqlparse.Read && meta.CallsImplicitly(c.dialect.ID())
		protected = protected || facts.Need != read.None || plan.Protected(st) || st.Savepoint.Verb != 0
		script = append(script, Request{SQL: text, Query: r.Query, Parsed: st})
		whole.Calls = append(whole.Calls, st.Calls...)
	}

	r.Parsed = whole
	if !protected {
		return []Request{r}, nil
	}
	return script, c.distributeArgs(ctx, script, r.Args)
}

// distributeArgs assigns args to the statements of a script, following the driver's rules for multi-statement texts.
func (c *Conn) distributeArgs(ctx context.Context, script []Request, args []any) error {
	shared, err := c.session.SharesArgs(ctx, len(args) > 0)
	if err != nil {
		return err
	}
	named := slices.ContainsFunc(args, isNamedArg)
	for i := range script {
		switch n := script[i].Parsed.Params; {
		case named && n > 0:
			script[i].Args = args // the statement picks its arguments by name
		case len(args) < n:
			return fmt.Errorf("statement %d of the text has %d placeholders, %d arguments are left for it", i+1, n, len(args))
		case shared:
			script[i].Args = args[:n]
		default:
			script[i].Args = args[:n]
			args = args[n:]
		}
	}
	return nil
}

// executeScript runs the statements of a multi-statement text in order, and protects each of them. The result's Summary
// comes from the last statement.
func (c *Conn) executeScript(ctx context.Context, scope Scope, script []Request) (result Result, err error) {
	var resultSets []Rows
	runStatements := func() (err error) {
		for i, r := range script {
			result, err = c.execute(ctx, scope, r, session.Buffer)
			if err != nil && i > 0 {
				return wrap.NotRepeatable(err) // earlier statements may be committed
			}
			if err != nil {
				return err
			}
			if result.Rows != nil {
				resultSets = append(resultSets, result.Rows)
			}
		}
		return nil
	}
	// With AtomicScripts, as on PostgreSQL, the server would run the whole text as
	// one transaction. So AT does that too.
	switch {
	case c.caps.AtomicScripts && script[0].Query && slices.ContainsFunc(script, func(r Request) bool { return plan.Protected(r.Parsed) }):
		err = sqlparse.Refuse("several statements in one text, run as a query, which "+c.dialect.ID().String()+" does not prepare",
			"use Exec, or run them one by one")
	case c.caps.AtomicScripts && c.tx == nil:
		err = c.autocommit(ctx, txstate.AutocommitCall, scope, func(t *Tx) error { return t.runRestartableGroup(ctx, runStatements) })
	default:
		err = runStatements()
	}
	// An embedded database's driver returns only the last result, which is already
	// in result.
	if len(resultSets) > 0 && !c.caps.Embedded {
		result.Rows = resultSets[0]
		result.More = resultSets[1:]
	}
	return result, err
}
