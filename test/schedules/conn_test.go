package schedules

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
)

// answer is the result that a statement returns to its program.
type answer struct {
	// text is compared with the result of the same statement in the oracle.
	text string
	// rows is the number of changed or returned rows, and first is the first returned value.
	rows  int
	first string
	// generatedID is empty unless the driver reports one.
	generatedID string
}

func rowsAnswer(values []string) answer {
	a := answer{text: list(values), rows: len(values)}
	if len(values) > 0 {
		a.first = values[0]
	}
	return a
}

func countAnswer(n int64) answer { return answer{text: fmt.Sprint(n, " changed"), rows: int(n)} }

func returnsRows(query string) bool {
	last := query[strings.LastIndex(query, ")")+1:]
	return strings.HasPrefix(query, "SELECT") || strings.Contains(last, "RETURNING")
}

func firstColumn(rows interface {
	Next() bool
	Scan(...any) error
	Err() error
}) (values []string, err error) {
	for rows.Next() {
		var value any
		if err := rows.Scan(&value); err != nil {
			return nil, err
		}
		if bytes, ok := value.([]byte); ok {
			value = string(bytes)
		}
		values = append(values, fmt.Sprint(value))
	}
	return values, rows.Err()
}

// conn runs statements, in autocommit or between begin and end.
type conn interface {
	begin(context.Context, sql.IsolationLevel) error
	run(ctx context.Context, query string, args []any) (answer, error)
	end(ctx context.Context, commit bool) error
}

// sqlConn implements conn with database/sql.
type sqlConn struct {
	db *sql.DB
	tx *sql.Tx
}

func (c *sqlConn) begin(ctx context.Context, level sql.IsolationLevel) (err error) {
	c.tx, err = c.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	return err
}

func (c *sqlConn) end(_ context.Context, commit bool) error {
	tx := c.tx
	c.tx = nil
	if commit {
		return tx.Commit()
	}
	return tx.Rollback()
}

func (c *sqlConn) run(ctx context.Context, query string, args []any) (answer, error) {
	queryRows := c.db.QueryContext
	exec := c.db.ExecContext
	if c.tx != nil {
		queryRows = c.tx.QueryContext
		exec = c.tx.ExecContext
	}
	if returnsRows(query) {
		rows, err := queryRows(ctx, query, args...)
		if err != nil {
			return answer{}, err
		}
		defer rows.Close()
		values, err := firstColumn(rows)
		return rowsAnswer(values), err
	}
	result, err := exec(ctx, query, args...)
	if err != nil {
		return answer{}, err
	}
	n, err := result.RowsAffected()
	a := countAnswer(n)
	if id, _ := result.LastInsertId(); id > lastBase { // PostgreSQL does not report an id
		a.generatedID = strconv.FormatInt(id, 10)
	}
	return a, err
}

// batchConn sends each statement to the native pgx pool in a batch, after a filler statement that does not affect the
// outcome.
type batchConn struct {
	pool   *qiaopgx.Pool
	tx     pgx.Tx
	filler string
}

func (c *batchConn) begin(ctx context.Context, level sql.IsolationLevel) (err error) {
	var options pgx.TxOptions
	if level != sql.LevelDefault {
		options.IsoLevel = pgx.TxIsoLevel(strings.ToLower(level.String()))
	}
	c.tx, err = c.pool.BeginTx(ctx, options)
	return err
}

func (c *batchConn) end(ctx context.Context, commit bool) error {
	tx := c.tx
	c.tx = nil
	if commit {
		return tx.Commit(ctx)
	}
	return tx.Rollback(ctx)
}

func (c *batchConn) run(ctx context.Context, query string, args []any) (a answer, err error) {
	var batch pgx.Batch
	batch.Queue(c.filler)
	batch.Queue(query, args...)
	send := c.pool.SendBatch
	if c.tx != nil {
		send = c.tx.SendBatch
	}
	results := send(ctx, &batch)
	defer func() { err = cmp.Or(err, results.Close()) }()
	if _, err := results.Exec(); err != nil {
		return answer{}, err
	}
	if !returnsRows(query) {
		tag, err := results.Exec()
		return countAnswer(tag.RowsAffected()), err
	}
	rows, err := results.Query()
	if err != nil {
		return answer{}, err
	}
	defer rows.Close()
	values, err := firstColumn(rows)
	return rowsAnswer(values), err
}

// savepointConn lets a plain PostgreSQL transaction continue after an error, as a global transaction can.
type savepointConn struct{ *sqlConn }

func (c savepointConn) run(ctx context.Context, query string, args []any) (answer, error) {
	if _, err := c.tx.ExecContext(ctx, "SAVEPOINT s"); err != nil {
		return answer{}, err
	}
	a, err := c.sqlConn.run(ctx, query, args)
	if err != nil {
		_, failed := c.tx.ExecContext(ctx, "ROLLBACK TO s")
		err = errors.Join(err, failed)
	}
	return a, err
}
