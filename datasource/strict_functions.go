package datasource

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/aging"
)

// Limits of the cache in storedFunctions. The times bound how long another process's migration can go unseen.
const (
	storedFunctionTTL      = time.Minute
	builtinFunctionTTL     = 15 * time.Minute
	functionsPerGeneration = 4096
)

// storedFunctions tells strict mode which stored functions change rows, since a statement's keywords do not show that.
// It reads the catalogue as AT does, and caches the results.
type storedFunctions struct {
	// dialect is nil for SQLite, which has no stored functions.
	dialect dialect.Dialect
	inner   driver.Connector
	// connecting is a semaphore that lets one lookup at a time open a connection.
	connecting chan struct{}

	mu    sync.Mutex
	known aging.Map[sqlparse.Call, functionWrites]
}

// functionWrites describes the writes of a function, including those of the functions that it calls.
type functionWrites struct {
	// writer names a function that may change rows. It is "" if there is none.
	writer string
	// tables lists the written tables. It is empty if they are unknown.
	tables  []string
	expires time.Time
}

// newStoredFunctions returns an empty cache. trusted is Config.TrustedTriggers, whose functions count as harmless.
func newStoredFunctions(d Dialect, inner driver.Connector, trusted string) *storedFunctions {
	f := &storedFunctions{inner: inner, connecting: make(chan struct{}, 1)}
	switch d {
	case MySQL:
		f.dialect = mysql.WithoutParser()
	case PostgreSQL:
		f.dialect = postgres.New()
	default:
		return f
	}
	f.dialect.Tables().AcceptTriggers(trusted)
	return f
}

// writerIn returns the name of a function through which query may change a table that is not in exempt, or "" if there is
// none. conn is the connection on which query is about to run.
func (f *storedFunctions) writerIn(ctx context.Context, conn meta.Queryer, query string, exempt tableSet) (string, error) {
	if f.dialect == nil {
		return "", nil
	}
	for _, call := range sqlparse.EvaluatedCalls(f.dialect.ID(), query) {
		w, err := f.writes(ctx, conn, call)
		if err != nil {
			return "", fmt.Errorf("find out whether the function %s changes rows: %w", call.Name, err)
		}
		allExempt := len(w.tables) > 0 && !slices.ContainsFunc(w.tables, func(table string) bool { return !exempt.has(table) })
		if w.writer != "" && !allExempt {
			return w.writer, nil
		}
	}
	return "", nil
}

// forget empties the cache.
func (f *storedFunctions) forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.known = aging.Map[sqlparse.Call, functionWrites]{}
}

func (f *storedFunctions) cached(call sqlparse.Call) (_ functionWrites, found bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := f.known.Get(call)
	return w, time.Now().Before(w.expires)
}

// writes returns the writes of a function, from the cache if possible.
func (f *storedFunctions) writes(ctx context.Context, conn meta.Queryer, call sqlparse.Call) (w functionWrites, err error) {
	if w, found := f.cached(call); found {
		return w, nil
	}
	ctx = withValuesOf{ctx, context.Background().Value} // The lookup belongs to no transaction or action.
	if f.dialect.ID() == PostgreSQL {
		return f.read(ctx, conn, nil /* scratch */, call)
	}

	// MySQL gets a connection for this lookup only. On conn, the lookup would start the transaction's snapshot, and change
	// what ROW_COUNT returns. Testing a hidden body also needs a transaction of its own.
	select {
	case f.connecting <- struct{}{}:
		defer func() { <-f.connecting }()
	case <-ctx.Done():
		return w, ctx.Err()
	}
	if w, found := f.cached(call); found { // Another caller has read it in the meantime.
		return w, nil
	}
	side := sidepool.New(f.inner, f.dialect, sidepool.Options{AsApplication: true})
	defer side.Close()
	sideErr := side.Try(ctx, func(s dialect.Session) (err error) {
		w, err = f.read(ctx, s, func(_ context.Context, work func(dialect.Session) error) error { return work(s) }, call)
		return err
	})
	if !errors.Is(sideErr, sidepool.ErrUnavailable) {
		return w, sideErr
	}
	return f.read(ctx, conn, func(context.Context, func(dialect.Session) error) error { return sideErr }, call)
}

// read inspects a function in the catalogue, and caches the result.
func (f *storedFunctions) read(ctx context.Context, conn meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (w functionWrites, _ error) {
	d := f.dialect.ID()
	version, err := meta.FunctionVersionOf(ctx, conn, d, call)
	if err != nil {
		return w, err
	}
	w.expires = time.Now().Add(builtinFunctionTTL)
	if isStored := version.Digest != ""; isStored {
		w.expires = time.Now().Add(storedFunctionTTL)
		w.writer, err = f.findWriter(ctx, conn, scratch, call)
		if err != nil {
			return w, err
		}
	}
	if w.writer != "" {
		tables, known, err := meta.WrittenTables(ctx, conn, d, "SELECT "+d.QuoteTable(call.Schema, call.Name)+"()")
		if err != nil {
			return w, err
		}
		if known {
			w.tables = tables
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.known.PutBounded(call, w, functionsPerGeneration)
	return w, nil
}

// findWriter returns the name of the first function that a call reaches and that may change rows, or "".
func (f *storedFunctions) findWriter(ctx context.Context, conn meta.Queryer, scratch dialect.Scratch, call sqlparse.Call) (string, error) {
	calls := []sqlparse.Call{call} // grows as the loop finds nested calls
	for i := 0; i < len(calls); i++ {
		if slices.Contains(calls[:i], calls[i]) {
			continue
		}
		function, err := f.dialect.Function(ctx, conn, scratch, calls[i])
		if err != nil || function.Writer != "" {
			return function.Writer, err
		}
		calls = append(calls, function.Calls...)
	}
	return "", nil
}

// connCatalog implements meta.Queryer on the connection that a strictConn wraps.
type connCatalog strictConn

func (c *connCatalog) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	c.tx.joinable = false // The wrapped connection counts this query as the transaction's first statement.
	return wrap.QueryAll(ctx, c.Conn, query, args)
}
