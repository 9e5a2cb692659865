package exec

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// catalog answers questions about the schema. Where they depend on the transaction's snapshot, it asks on another
// connection. The answers might be old otherwise, and the snapshot might start before the program has waited for a lock.
type catalog struct{ conn *Conn }

func (q catalog) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	c := q.conn
	if q.needsSide(query) {
		if rows, err := (&outside{source: c.source}).Query(ctx, query, args...); err == nil { // the server may allow no further connection
			return rows, nil
		}
		c.tx.readCatalog = true
	}
	return c.session.Query(ctx, query, args...)
}

func (q catalog) needsSide(query string) bool {
	// EXPLAIN takes no snapshot, but waits for migrations, which may be waiting for this transaction.
	own := strings.HasPrefix(query, "EXPLAIN") || strings.HasPrefix(query, "SHOW SESSION")
	return q.conn.caps.CatalogSnapshots && q.conn.tx != nil && q.conn.state.path == "" && !own
}

// QueryBatch lets package meta send queries together, if they are all for one connection.
func (q catalog) QueryBatch(ctx context.Context, queries []string, args [][]any) (answers [][][]any, err error) {
	c, batch := q.conn, make([]dialect.Statement, len(queries))
	for i, query := range queries {
		batch[i] = dialect.Statement{SQL: query, Args: args[i]}
	}
	side := q.needsSide(queries[0])
	mixed := slices.ContainsFunc(queries, func(query string) bool { return q.needsSide(query) != side })
	if p := c.session.pipeline(); p == nil || mixed || !accepts(p, batch) {
		return nil, errors.ErrUnsupported
	}
	if side {
		err = c.source.Side.Try(ctx, func(s dialect.Session) error {
			return s.(*sidepool.Session).Commit(func(conn any) (err error) {
				p := pipeline.Of(conn)
				if p == nil || !accepts(p, batch) {
					return errors.ErrUnsupported
				}
				answers, err = p.Queries(ctx, false, append(batch, dialect.Statement{SQL: "COMMIT"}))
				return err
			})
		})
		if err != nil { // Query knows what to do without a side connection
			return nil, errors.ErrUnsupported
		}
		return answers[:len(queries)], nil
	}
	if len(c.session.checks) > 0 { // they go first, and their errors must not pass for those of the batch
		return nil, errors.ErrUnsupported
	}
	return c.session.send(ctx, batch)
}

// outside asks on another connection, in a transaction so that no proxy asks a replica.
type outside struct {
	source *Source
	// path is the session whose view of the catalogue is wanted.
	path   string
	failed bool
}

func (q *outside) Query(ctx context.Context, query string, args ...any) (rows [][]any, err error) {
	err = q.source.Side.Try(ctx, func(s dialect.Session) (err error) {
		if d, ok := q.source.Dialect.(dialect.SessionSwitcher); ok && q.path != "" {
			if _, err := d.Switch(ctx, s, "", nil, d.Recorded(q.path, new(schema.Table))); err != nil {
				return err
			}
		}
		rows, err = s.Query(ctx, query, args...)
		return err
	})
	q.failed = q.failed || err != nil
	return rows, err
}
