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

// Function inspects the stored functions that call may refer to, because AT cannot
// undo changes that a function makes. If a function's body is hidden from the user,
// it asks the server whether the function writes. scratch runs that test in a
// transaction on another connection.
func (d *Dialect) Function(ctx context.Context, q meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (dialect.Function, error) {
	f := dialect.Function{Remedy: "if it only reads, or gives out numbers, declare it READS SQL DATA"}
	overloads, err := meta.Functions(ctx, q, schema.MySQL, call.Schema, call.Name)
	for _, overload := range overloads {
		writes, calls := sqlparse.Body(schema.MySQL, overload.Body)
		if overload.Hidden && !overload.Writes {
			writes, err = d.probeHiddenFunction(ctx, q, scratch, call)
			if sqlerr.Transient(err) { // After a refusal, a query or a saga's step would run unprotected.
				return f, wrap.NotRepeatable(err)
			}
			if err != nil {
				return f, fmt.Errorf("%w (%w)", sqlparse.Refuse("the database does not show the function's text to this user, "+
					"and did not say whether it changes rows", f.Remedy), wrap.NotRepeatable(err))
			}
		}
		// The body is hidden, but the function is declared DETERMINISTIC, so it is
		// presumed harmless. If it may write after all, it is only marked as
		// suspect, which leads to a warning instead of a refusal.
		if overload.Presumed && !overload.Writes {
			mayWrite, probeErr := d.probeHiddenFunction(ctx, q, scratch, call)
			f.Suspect = mayWrite || probeErr != nil
		}
		f.Writes = f.Writes || writes || overload.Writes
		f.Calls = append(f.Calls, calls...)
	}
	return f, err
}

// probeTimeout is the timeout for probeHiddenFunction. Its query may wait for a migration that in turn waits for the caller's
// local transaction.
const probeTimeout = 15 * time.Second

// probeHiddenFunction reports whether a function whose source is hidden from the user may change rows. It finds out without
// running the function, by selecting it with WHERE FALSE in a read-only transaction. Before a statement runs, the
// server opens all tables that its functions could use, and a read-only transaction fails if a table is opened for
// writing.
func (d *Dialect) probeHiddenFunction(ctx context.Context, q meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (bool, error) {
	rows, err := q.Query(ctx, `SELECT specific_schema FROM information_schema.parameters
		WHERE routine_type = 'FUNCTION' AND specific_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND specific_name = ?`,
		call.Schema, call.Name)
	if err != nil {
		return true, err
	}
	if len(rows) == 0 {
		return true, nil // The function cannot be tested, so assume that it writes.
	}
	name := d.QuoteTable(dialect.Text(rows[0][0]), call.Name)
	// There is one row for the function's result, and one for each parameter.
	args := strings.Join(slices.Repeat([]string{"NULL"}, len(rows)-1), ", ")

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = scratch(ctx, func(s dialect.Session) error {
		if _, err := s.Exec(ctx, "START TRANSACTION READ ONLY"); err != nil {
			return err
		}
		_, err := s.Query(ctx, "SELECT "+name+"("+args+") FROM DUAL WHERE FALSE")
		return err
	})
	if sqlerr.ReadOnly(err) {
		return true, nil
	}
	return false, err
}
