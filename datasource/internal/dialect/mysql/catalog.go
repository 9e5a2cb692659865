package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// IsTemporary reports whether a name refers to a temporary table of the session.
func (d *Dialect) IsTemporary(ctx context.Context, s dialect.Session, schemaName, table string) (bool, error) {
	rows, err := s.Query(ctx, "SHOW CREATE TABLE "+d.QuoteTable(schemaName, table))
	if sqlerr.Transient(err) {
		return false, err
	}
	// Ignore other errors. If the table does not exist, the later lookup reports a better one.
	if err != nil {
		return false, nil
	}
	return strings.HasPrefix(dialect.Text(rows[0][1]), "CREATE TEMPORARY"), nil
}

// Function inspects the stored function or the view that call may refer to, because AT cannot undo the changes that it
// makes. If a definition is hidden from the user, it asks the server whether the code writes. scratch runs that test in a
// transaction on another connection.
func (d *Dialect) Function(ctx context.Context, q meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (dialect.Function, error) {
	f, err := d.Tables().Inspect(ctx, q, call, func(ctx context.Context, hidden sqlparse.Call) (bool, error) {
		writes, err := d.probeHidden(ctx, q, scratch, hidden)
		switch {
		case err == nil:
			return writes, nil
		case sqlerr.Transient(err): // After a refusal, a query or a saga's step would run unprotected.
			return false, wrap.NotRepeatable(err)
		case hidden.Relation && sqlerr.Denied(err): // The user may only write to the view, or the statement fails too.
			return false, nil
		}
		remedy := meta.FunctionRemedy(schema.MySQL, hidden.Name)
		if hidden.Relation {
			remedy = "GRANT SHOW VIEW on it to this user"
		}
		return false, fmt.Errorf("%w (%w)", sqlparse.Refuse("the database does not show the text of "+hidden.Name+" to this user, "+
			"and did not say whether it changes rows", remedy), wrap.NotRepeatable(err))
	})
	return dialect.Function{Function: f}, err
}

// probeTimeout is the timeout for probeHidden. Its query may wait for a migration that in turn waits for the caller's
// local transaction.
const probeTimeout = 15 * time.Second

// probeHidden reports whether a function or view whose source is hidden from the user may change rows. It finds out without
// running the code, by selecting it with WHERE FALSE in a read-only transaction. Before a statement runs, the
// server opens all tables that its functions could use, and a read-only transaction fails if a table is opened for
// writing.
func (d *Dialect) probeHidden(ctx context.Context, q meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (bool, error) {
	selected, err := d.selectList(ctx, q, call)
	if err != nil || selected == "" {
		return true, err // The code cannot be tested, so assume that it writes.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = scratch(ctx, func(s dialect.Session) error {
		if _, err := s.Exec(ctx, "START TRANSACTION READ ONLY"); err != nil {
			return err
		}
		_, err := s.Query(ctx, "SELECT "+selected+" WHERE FALSE")
		return err
	})
	if sqlerr.ReadOnly(err) {
		return true, nil
	}
	return false, err
}

// selectList returns the text between SELECT and WHERE of a query that uses a function or view. It returns "" if the
// function's parameters are hidden.
func (d *Dialect) selectList(ctx context.Context, q meta.Queryer, call sqlparse.Call) (string, error) {
	if call.Relation {
		return "1 FROM " + d.QuoteTable(call.Schema, call.Name), nil
	}
	rows, err := q.Query(ctx, `SELECT specific_schema FROM information_schema.parameters
		WHERE routine_type = 'FUNCTION' AND specific_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND specific_name = ?`,
		call.Schema, call.Name)
	if err != nil || len(rows) == 0 {
		return "", err
	}
	// There is one row for the function's result, and one for each parameter.
	args := strings.Join(slices.Repeat([]string{"NULL"}, len(rows)-1), ", ")
	return d.QuoteTable(dialect.Text(rows[0][0]), call.Name) + "(" + args + ") FROM DUAL", nil
}
