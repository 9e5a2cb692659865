package at

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// part is a statement of a text that holds several.
type part struct {
	text string
	st   *sqlparse.Statement
	args []driver.NamedValue
}

func (p part) writes() bool { return changes(p.st.Kind) }

// script cuts a text of several statements into its parts, all of which AT can protect. It is
// nil for a single statement. Statements that need no protection stay together: the driver
// gives their results as it always does.
func (c *conn) script(ctx context.Context, query string, args []driver.NamedValue) ([]part, error) {
	if isSingle(query) {
		return nil, nil
	}
	texts, err := sqlparse.Split(c.res.cfg.Dialect, c.quotes.mode, query)
	if err != nil || len(texts) < 2 {
		return nil, err
	}
	script, plain, calls := make([]part, len(texts)), true, []sqlparse.Call(nil)
	for i, text := range texts {
		st, err := c.parse(text)
		if err != nil {
			return nil, fmt.Errorf("statement %d of the text: %w", i+1, err)
		}
		if st.Kind == sqlparse.Local && strings.Contains(strings.ToLower(text), "sql_mode") {
			return nil, sqlparse.Refuse("SET sql_mode beside other statements in one text", "run it by itself")
		}
		plain = plain && (st.Kind == sqlparse.Read || st.Kind == sqlparse.Local && st.Savepoint.Verb == 0)
		script[i], calls = part{text: text, st: st}, append(calls, st.Calls...)
	}
	if plain {
		return []part{{query, &sqlparse.Statement{Kind: sqlparse.Local, Calls: calls}, args}}, nil
	}
	if c.res.cfg.Dialect == schema.SQLite && slices.ContainsFunc(args, func(arg driver.NamedValue) bool { return arg.Name != "" }) {
		for i, p := range script {
			if p.st.Params > 0 {
				script[i].args = args // each statement finds its own by name
			}
		}
		return script, nil
	}
	return script, c.share(ctx, script, args)
}

// share gives each statement of a text its arguments, by the rules of the driver, and sees
// that the driver takes such a text at all.
func (c *conn) share(ctx context.Context, script []part, args []driver.NamedValue) error {
	next := func(p part) int { return p.st.Params }
	switch c.res.cfg.Dialect {
	case schema.MySQL:
		if err := c.takesScripts(ctx, len(args) > 0); err != nil {
			return fmt.Errorf("several statements in one text need multiStatements=true in the data source name, and interpolateParams=true if there are arguments: %w", err)
		}
	case schema.PostgreSQL:
		if len(args) > 0 {
			return sqlparse.Refuse("several statements in one text with arguments, which PostgreSQL does not prepare", "run them one by one")
		}
	case schema.SQLite:
		if len(args) > 0 && c.takesScripts(ctx, true) == nil {
			next = func(part) int { return 0 } // each statement counts the arguments from the first
		}
	}
	for i, p := range script {
		if len(args) < p.st.Params {
			return fmt.Errorf("statement %d of the text has %d placeholders, %d arguments are left for it", i+1, p.st.Params, len(args))
		}
		for j, arg := range args[:p.st.Params] {
			arg.Ordinal = j + 1
			script[i].args = append(script[i].args, arg)
		}
		args = args[next(p):]
	}
	return nil
}

// takesScripts tries a text of several statements that does nothing. With an argument, on
// SQLite, it succeeds if both of its placeholders get the same.
func (c *conn) takesScripts(ctx context.Context, withArgs bool) error {
	known, query, args := &c.scripts[0], "DO 0; DO 0", []any(nil)
	if withArgs {
		known, query, args = &c.scripts[1], "DO 0; DO ?", []any{int64(0)}
	}
	if c.res.cfg.Dialect == schema.SQLite {
		query = "SELECT ?; SELECT ?"
	}
	if *known {
		return nil
	}
	_, err := driverSession{c}.Exec(ctx, query, args...)
	*known = err == nil
	return err
}

// execScript protects each statement of a text in turn. The answer is that of the last.
func (c *conn) execScript(ctx context.Context, global string, script []part) (result driver.Result, err error) {
	op, err := c.track(global, slices.ContainsFunc(script, part.writes))
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()
	if len(script) == 1 {
		p := script[0]
		return c.exec(ctx, global, p.st, p.args, func(ctx context.Context) (driver.Result, error) {
			return c.execInner(ctx, p.text, p.args)
		})
	}
	all := func() (err error) {
		for i, p := range script {
			if result, err = c.execOne(ctx, global, p.text, p.args); err != nil {
				return failedAt(i, err)
			}
		}
		return nil
	}
	if c.tx != nil || c.res.cfg.Dialect != schema.PostgreSQL {
		err = all()
	} else { // PostgreSQL takes the text for one transaction
		err = c.alone(ctx, global, func(tx *localTx) error {
			if err := all(); err != nil {
				return err
			}
			return tx.commit(ctx, tx.register)
		})
	}
	if err != nil {
		return nil, err
	}
	return result, nil
}

// queryScript is execScript for queries. MySQL answers with the rows of every statement that
// has any, SQLite with those of the last.
func (c *conn) queryScript(ctx context.Context, global string, script []part) (_ driver.Rows, err error) {
	op, err := c.track(global, slices.ContainsFunc(script, part.writes))
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()
	if len(script) == 1 {
		p := script[0]
		return c.query(ctx, global, p.st, p.args, func(ctx context.Context) (driver.Rows, error) {
			return c.queryInner(ctx, p.text, p.args)
		})
	}
	if c.res.cfg.Dialect == schema.PostgreSQL {
		return nil, sqlparse.Refuse("several statements in one text, run as a query, which PostgreSQL does not prepare", "use Exec, or run them one by one")
	}
	var sets []*wrap.KeptRows
	for i, p := range script {
		kept := &wrap.KeptRows{}
		if changes(p.st.Kind) && !p.st.Returns {
			_, err = c.execOne(ctx, global, p.text, p.args)
		} else {
			var rows driver.Rows
			if rows, err = c.queryOne(ctx, global, p.text, p.args); err == nil {
				kept, _, err = wrap.Keep(rows, 0)
			}
		}
		if err != nil {
			return nil, failedAt(i, err)
		}
		if c.res.cfg.Dialect == schema.SQLite {
			sets = []*wrap.KeptRows{kept}
		} else if len(kept.Columns()) > 0 {
			sets = append(sets, kept)
		}
	}
	return wrap.Join(sets), nil
}

// failedAt returns the error of statement i of a text. Those before it may be committed, so database/sql must not run the text again.
func failedAt(i int, err error) error {
	if i > 0 {
		return wrap.NotRepeatable(err)
	}
	return err
}
