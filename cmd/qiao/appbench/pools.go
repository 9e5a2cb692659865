package appbench

import (
	"context"
	"database/sql"
	"errors"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// Setup holds the two databases and the workload for one run of the benchmark in one
// mode, such as AT. It is passed to Mode.Open.
type Setup struct {
	// Driver is mysql, pgx or sqlite.
	Driver   string
	DSN      [2]string
	Workload Workload

	// traffic, if set, counts the statements and bytes that the pools send.
	traffic *traffic
}

// Pools holds a service's connection pools for its two databases.
type Pools struct {
	DB     [2]*sql.DB
	driver string
	// releases unregister the DSNs that were registered to count traffic.
	releases []func()
}

// Open opens both databases with a function like sql.Open, and sizes the pools for the workload.
func (s Setup) Open(open func(driver, dsn string) (*sql.DB, error)) (Pools, error) {
	return s.openEach(func(_ int, dsn string) (*sql.DB, error) { return open(s.Driver, dsn) })
}

// openEach is like Open, but passes the index of the database to open.
func (s Setup) openEach(open func(database int, dsn string) (*sql.DB, error)) (Pools, error) {
	p := Pools{driver: s.Driver}
	for i, dsn := range s.DSN {
		if s.traffic != nil {
			counted, release, err := s.traffic.watch(Server{s.Driver, dsn})
			if err != nil {
				return Pools{}, errors.Join(err, p.Close())
			}
			dsn = counted
			p.releases = append(p.releases, release)
		}
		db, err := open(i, dsn)
		if err != nil {
			return Pools{}, errors.Join(err, p.Close())
		}
		db.SetMaxIdleConns(2 * s.Workload.Callers) // with the default of two, a run would measure reconnecting
		db.SetMaxOpenConns(s.Workload.MaxOpenConns)
		p.DB[i] = db
	}
	return p, nil
}

// Close closes both pools.
func (p Pools) Close() (err error) {
	for _, db := range p.DB {
		if db != nil {
			err = errors.Join(err, db.Close())
		}
	}
	for _, release := range p.releases {
		release()
	}
	return err
}

// rebind rewrites ? as the driver's placeholders.
func (p Pools) rebind(query string) string {
	if p.driver != "pgx" {
		return query
	}
	return ownsql.PostgreSQL.Rebind(query)
}

// session is a *sql.DB or a *sql.Tx.
type session interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

func (p Pools) execute(ctx context.Context, conn session, statements []Statement) (err error) {
	for _, s := range statements {
		rowHoldOf(ctx).beforeStatement(s) // notes the first row lock if this order's round trips are being counted
		if s.isQuery() {
			_, err = scanRow(conn.QueryContext(ctx, p.rebind(s.SQL), s.Args...))
		} else {
			_, err = conn.ExecContext(ctx, p.rebind(s.SQL), s.Args...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scanRow reads the result of a query that returns a single row, and returns the row's values.
func scanRow(rows *sql.Rows, err error) ([]any, error) {
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	values := make([]any, len(columns))
	if err != nil {
		return values, errors.Join(err, rows.Err())
	}
	for i := range values {
		values[i] = new(any)
	}
	for rows.Next() {
		if err := rows.Scan(values...); err != nil {
			return values, errors.Join(err, rows.Err())
		}
	}
	return values, rows.Err()
}
