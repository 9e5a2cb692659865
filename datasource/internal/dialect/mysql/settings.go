package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func sqlMode(ctx context.Context, s dialect.Session) (string, error) {
	mode, err := dialect.QueryText(ctx, s, "SELECT @@sql_mode")
	if err != nil {
		return "", fmt.Errorf("ask for the session's sql_mode: %w", err)
	}
	return mode, nil
}

// QuoteMode returns how the session parses quotes and backslashes.
func (*Dialect) QuoteMode(ctx context.Context, s dialect.Session) (sqlparse.Mode, error) {
	mode, err := dialect.QueryText(ctx, s, "SELECT "+sqlparse.SessionMode+" LIMIT 1")
	if err != nil {
		return 0, fmt.Errorf("ask for the session's sql_mode and character set: %w", err)
	}
	return sqlparse.ModeOf(mode), nil
}

// SearchPath returns "" if the session uses the data source's database. It refuses a
// session that has switched to another database. Phase two would not find its undo
// record, and would conclude that the branch changed nothing.
func (d *Dialect) SearchPath(ctx context.Context, s dialect.Session) (string, error) {
	name, err := dialect.QueryText(ctx, s, "SELECT DATABASE()")
	if err != nil {
		return "", fmt.Errorf("ask for the current database: %w", err)
	}
	if d.isOwnDatabase(name) {
		return "", nil
	}
	return dialect.OtherDatabase + name, sqlparse.Refuse(
		fmt.Sprintf("the connection is in the database %q, by a USE, and a rollback would look for its changes in %s", name, d.database),
		"open a data source for each database, and leave USE out")
}

// PhantomLevel returns the name of the transaction's isolation level if it allows
// phantoms: rows that another transaction inserts after a locking read. Otherwise it
// returns "".
func (*Dialect) PhantomLevel(ctx context.Context, s dialect.Session, requested sql.IsolationLevel) (string, error) {
	level := requested.String()
	if requested == sql.LevelDefault {
		rows, err := s.Query(ctx, "SHOW VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')")
		if err != nil {
			return "", err
		}
		level = dialect.Text(rows[0][1])
	}
	level = strings.ToUpper(strings.ReplaceAll(level, "-", " "))
	if level == "REPEATABLE READ" || level == "SERIALIZABLE" {
		return "", nil
	}
	return level, nil
}

func (*Dialect) ForeignKeysAct(context.Context, dialect.Session) (bool, error) { return true, nil }

// ScriptArgs checks that the connection accepts a text with several statements, by
// sending one that does nothing. Its first result is always false: the statements of
// a text do not share their arguments, but use them up in order.
func (*Dialect) ScriptArgs(ctx context.Context, s dialect.Session, withArgs bool) (bool, error) {
	query := "DO 0; DO 0"
	var args []any
	if withArgs {
		query = "DO 0; DO ?"
		args = []any{int64(0)}
	}
	if _, err := s.Exec(ctx, query, args...); err != nil {
		return false, fmt.Errorf("several statements in one text need multiStatements=true in the data source name, "+
			"and interpolateParams=true if there are arguments: %w", err)
	}
	return false, nil
}

var _ dialect.WriteCounter = (*Dialect)(nil)

// Written returns the counts of the session's writes, by which AT notices triggers
// that are hidden from its user. Of the status counters, the Com_ counters count
// statements, and the Handler_ counters count rows.
func (*Dialect) Written(ctx context.Context, s dialect.Session) (sum dialect.Writes, err error) {
	rows, err := s.Query(ctx, "SHOW SESSION STATUS WHERE Variable_name IN ('Handler_write', 'Handler_update', 'Handler_delete', "+
		"'Com_insert', 'Com_insert_select', 'Com_replace', 'Com_replace_select', "+
		"'Com_update', 'Com_update_multi', 'Com_delete', 'Com_delete_multi')")
	for _, row := range rows {
		n, parseErr := dialect.Int(row[1])
		err = cmp.Or(err, parseErr)
		if strings.HasPrefix(dialect.Text(row[0]), "Com_") {
			sum.Statements += int(n)
		} else {
			sum.Rows += int(n)
		}
		if dialect.Text(row[0]) == "Handler_write" {
			sum.Inserted = int(n)
		}
	}
	return sum, err
}
