package exectest

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
)

// connection is a connection of the application to the scripted database. It
// implements exec.Driver and the optional interfaces for batches, pipelines and
// spare connections.
//
// A story is one test case. Its send method prints each statement under the
// connection's name, such as "db", and returns the reply that the test's script
// gives for it.
type connection struct {
	story *story
	name  string
}

func (c connection) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	r, err := c.story.send(ctx, c.name, query, args)
	return r.rows, err
}

func (c connection) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	r, err := c.story.send(ctx, c.name, query, args)
	return r.affected, err
}

// Run splits each row into the application's columns and the columns that AT has added.
func (c connection) Run(ctx context.Context, cmd exec.Command) (exec.Result, error) {
	r, err := c.story.send(ctx, c.name, cmd.SQL, cmd.Args)
	if err != nil || cmd.Fetch == exec.Discard {
		return exec.Result{Summary: r}, err
	}
	var visible resultRows
	result := exec.Result{Rows: &visible}
	for _, row := range r.rows {
		n := len(row) - cmd.Extra
		visible = append(visible, row[:n])
		result.Extra = append(result.Extra, row[n:])
	}
	return result, nil
}

func (c connection) Begin(ctx context.Context, _ exec.TxOptions) (exec.DriverTx, error) {
	_, err := c.Exec(ctx, "BEGIN")
	return c, err
}

func (c connection) Commit() error                           { return c.End(context.Background(), "COMMIT") }
func (c connection) Rollback() error                         { return c.End(context.Background(), "ROLLBACK") }
func (connection) CheckSyntax(context.Context, string) error { return nil }
func (connection) ForgetPrepared()                           {}
func (connection) ReplicaCheckedAt() *time.Time              { return new(time.Now()) }
func (c connection) Pipeline() pipeline.Pipeline             { return c }
func (connection) Accepts(dialect.Statement) bool            { return true }

func (c connection) WithSpare(_ context.Context, work func(exec.Driver) error) error {
	return work(connection{c.story, "spare"})
}

// inTrip returns the connection under the name that the output uses for statement i
// of a round trip. Every statement after the first is printed as "db+".
func (c connection) inTrip(i int) connection {
	if i > 0 {
		c.name = "db+"
	}
	return c
}

func (c connection) RunBatch(ctx context.Context, commands []exec.Command) (results []exec.Result, _ error) {
	for i, cmd := range commands {
		cmd.Fetch = exec.Stream // Run buffers the rows in any case
		result, err := c.inTrip(i).Run(ctx, cmd)
		if err != nil {
			return results, err
		}
		results = append(results, result)
	}
	return results, nil
}

func (c connection) Queries(ctx context.Context, begin bool, queries []dialect.Statement) (answers [][][]any, _ error) {
	if begin {
		if _, err := c.Exec(ctx, "BEGIN"); err != nil {
			return nil, err
		}
		c = c.inTrip(1)
	}
	for i, query := range queries {
		rows, err := c.inTrip(i).Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return nil, err
		}
		answers = append(answers, rows)
	}
	return answers, nil
}

func (connection) CommitAfter(context.Context, dialect.Statement) (err, commitErr error) {
	return errors.ErrUnsupported, nil
}

func (c connection) End(ctx context.Context, statement string) error {
	_, err := c.Exec(ctx, statement)
	return err
}

// Change implements pipeline.Changer. The script gives the count of affected rows in the reply to the statement, so
// the rows of the after image omit ROW_COUNT() and LAST_INSERT_ID().
func (c connection) Change(ctx context.Context, change pipeline.Change) (a pipeline.Answers, _ error) {
	start := "SAVEPOINT one_trip"
	if change.Begin {
		start = "BEGIN"
	}
	if _, err := c.Exec(ctx, start); err != nil {
		return a, err
	}
	c = c.inTrip(1)
	for _, part := range change.Before {
		rows, err := c.Query(ctx, part.SQL, part.Args...)
		if err != nil {
			return a, err
		}
		a.Before = append(a.Before, rows)
	}
	r, err := c.story.send(ctx, c.name, change.Statement.SQL, change.Statement.Args)
	if err != nil {
		a.Rejected = true
		return a, err
	}
	a.Ran = true
	a.Affected = r.affected
	a.GeneratedKey = r.id
	for _, part := range change.After {
		rows, err := c.Query(ctx, part.SQL, part.Args...)
		if err != nil {
			return a, err
		}
		a.After = append(a.After, rows)
	}
	return a, nil
}

func (c connection) Revert(ctx context.Context, change pipeline.Change) (complete bool, _ error) {
	if change.Begin {
		return true, c.End(ctx, "ROLLBACK")
	}
	return true, c.End(ctx, "ROLLBACK TO SAVEPOINT one_trip")
}

// resultRows implements exec.Rows.
type resultRows [][]any

func (r *resultRows) Append(more exec.Rows) { *r = slices.Concat(*r, *more.(*resultRows)) }

func (r *resultRows) Filter(keep func(i int) bool) {
	var kept resultRows
	for i, row := range *r {
		if keep(i) {
			kept = append(kept, row)
		}
	}
	*r = kept
}

// sideConnection is the database/sql connector and connection behind the pool of side connections.
type sideConnection struct {
	driver.Conn // nil: the pool neither prepares short statements nor begins transactions through the driver
	story       *story
}

func (c sideConnection) Connect(context.Context) (driver.Conn, error) { return c, nil }
func (sideConnection) Driver() driver.Driver                          { return nil }
func (sideConnection) Close() error                                   { return nil }

func (c sideConnection) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.send(ctx, query, args)
}

func (c sideConnection) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	r, err := c.send(ctx, query, args)
	return &sideRows{r.rows}, err
}

func (c sideConnection) send(ctx context.Context, query string, named []driver.NamedValue) (response, error) {
	if slices.Contains(append(c.story.source.Dialect.BeginSnapshot(), "COMMIT", "ROLLBACK"), query) {
		return response{}, nil
	}
	var args []any
	for _, arg := range named {
		args = append(args, arg.Value)
	}
	return c.story.send(ctx, "side", query, args)
}

// sideRows implements driver.Rows.
type sideRows struct{ left [][]any }

func (*sideRows) Close() error { return nil }

func (r *sideRows) Columns() []string {
	if len(r.left) == 0 {
		return nil
	}
	return make([]string, len(r.left[0]))
}

func (r *sideRows) Next(row []driver.Value) error {
	if len(r.left) == 0 {
		return io.EOF
	}
	for i, value := range r.left[0] {
		row[i] = value
	}
	r.left = r.left[1:]
	return nil
}
