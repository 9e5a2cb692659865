package session

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// Catalog answers questions about the schema. Where they depend on the transaction's snapshot, it asks on another
// connection. The answers might be old otherwise, and the snapshot might start before the program has waited for a lock.
type Catalog struct{ s *Session }

// Catalog returns the session's.
func (s *Session) Catalog() Catalog { return Catalog{s} }

func (q Catalog) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	s := q.s
	if q.needsSide(query) {
		if rows, err := (&Outside{source: s.Source}).Query(ctx, query, args...); err == nil { // the server may allow no further connection
			return rows, nil
		}
		s.tx.readCatalog = true
	}
	rows, err := s.Query(ctx, query, args...)
	if err == nil {
		s.noteExplained(query)
	}
	return rows, err
}

// noteExplained follows a query that has succeeded. The server counts the EXPLAIN of a write as that write.
func (s *Session) noteExplained(query string) {
	if statement, explains := strings.CutPrefix(query, "EXPLAIN "); explains {
		s.noteIfWrite(statement)
	}
}

func (q Catalog) needsSide(query string) bool {
	// EXPLAIN takes no snapshot, but waits for migrations, which may be waiting for this transaction.
	own := strings.HasPrefix(query, "EXPLAIN") || strings.HasPrefix(query, "SHOW SESSION")
	return q.s.Caps.CatalogSnapshots && q.s.tx.state != nil && q.s.Path() == "" && !own
}

// QueryBatch lets package meta send queries together, if they are all for one connection.
func (q Catalog) QueryBatch(ctx context.Context, queries []string, args [][]any) (answers [][][]any, err error) {
	s := q.s
	batch := make([]dialect.Statement, len(queries))
	for i, query := range queries {
		batch[i] = dialect.Statement{SQL: query, Args: args[i]}
	}
	side := q.needsSide(queries[0])
	mixed := slices.ContainsFunc(queries, func(query string) bool { return q.needsSide(query) != side })
	if p := s.Pipeline(); p == nil || mixed || !accepts(p, batch) {
		return nil, errors.ErrUnsupported
	}
	if side {
		err = s.Source.Side.Try(ctx, func(side dialect.Session) error {
			return side.(*sidepool.Session).Commit(func(conn any) (err error) {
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
	if len(s.checks) > 0 { // they go first, and their errors must not pass for those of the batch
		return nil, errors.ErrUnsupported
	}
	answers, err = s.send(ctx, batch)
	if err == nil {
		for _, query := range queries {
			s.noteExplained(query)
		}
	}
	return answers, err
}

// TakeCatalogSnapshot reports whether the Catalog may have started the transaction's snapshot, for lack of another
// connection. The caller restarts the transaction then.
func (s *Session) TakeCatalogSnapshot() bool {
	started := s.tx.readCatalog
	s.tx.readCatalog = false
	return started
}
