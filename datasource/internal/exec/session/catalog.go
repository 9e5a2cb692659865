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

// Catalog runs queries on the database's catalogue for package meta.
//
// On databases where these queries use the transaction's snapshot, it runs them on a
// side connection: one of AT's own, outside of the transaction. In the transaction
// they could return outdated definitions, or start the snapshot before the program
// has waited for a lock.
type Catalog struct{ session *Session }

// Catalog returns the Catalog for this session.
func (s *Session) Catalog() Catalog { return Catalog{s} }

// ReadOnly tells package meta to leave out the queries that a read-only transaction rejects.
func (q Catalog) ReadOnly() bool { return q.session.tx.readOnly }

// OnlyReads tells package meta that the statement changes no rows, so that a read-only definition is enough.
func (q Catalog) OnlyReads() bool { return !q.session.ServesWrite }

// Query runs a catalogue query. If it needs a side connection and that fails, for example because the server allows no
// more connections, it falls back to the session's own connection; see TakeCatalogSnapshot.
func (q Catalog) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	s := q.session
	if q.needsSide(query) {
		if rows, err := s.Side().Query(ctx, query, args...); err == nil {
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

// noteExplained must be called after a successful catalogue query. The server counts
// the EXPLAIN of a write as a write. AT compares that count with its own to detect
// hidden triggers, so the session must count it too; see NoteWrite.
func (s *Session) noteExplained(query string) {
	if statement, explains := strings.CutPrefix(query, "EXPLAIN "); explains {
		s.noteIfWrite(statement)
	}
}

// needsSide reports whether a catalogue query should run on a side connection.
func (q Catalog) needsSide(query string) bool {
	// EXPLAIN stays on the session's connection. It takes no snapshot, and on a side connection it would wait for
	// migrations that may be waiting for this transaction.
	if strings.HasPrefix(query, "EXPLAIN") || strings.HasPrefix(query, "SHOW SESSION") {
		return false
	}
	s := q.session
	inTransaction := s.tx.state != nil
	return s.Caps.CatalogSnapshots && inTransaction && s.Path() == "" // A changed role or search path rules it out.
}

// QueryBatch runs several catalogue queries in one round trip. It returns errors.ErrUnsupported if that is not
// possible, for example because they need different connections. Package meta then sends them one by one.
func (q Catalog) QueryBatch(ctx context.Context, queries []string, args [][]any) (answers [][][]any, err error) {
	s := q.session
	batch := make([]dialect.Statement, len(queries))
	for i, query := range queries {
		batch[i] = dialect.Statement{SQL: query, Args: args[i]}
	}
	onSide := q.needsSide(queries[0])
	mixed := slices.ContainsFunc(queries, func(query string) bool { return q.needsSide(query) != onSide })
	if p := s.Pipeline(); p == nil || mixed || !acceptsAll(p, batch) {
		return nil, errors.ErrUnsupported
	}
	if onSide {
		return q.queryBatchOnSide(ctx, batch)
	}

	if len(s.checks) > 0 {
		// Deferred checks must be sent first, and their errors must not be mistaken for errors of the batch.
		return nil, errors.ErrUnsupported
	}
	answers, err = s.send(ctx, batch)
	if err != nil {
		return answers, err
	}
	for _, query := range queries {
		s.noteExplained(query)
	}
	return answers, nil
}

// queryBatchOnSide sends a batch on a side connection, followed by the COMMIT of that connection's transaction. It
// returns errors.ErrUnsupported after any failure, so that the caller falls back to Query, which can do without a
// side connection.
func (q Catalog) queryBatchOnSide(ctx context.Context, batch []dialect.Statement) ([][][]any, error) {
	var answers [][][]any
	err := q.session.Source.Side.Try(ctx, func(side dialect.Session) error {
		return side.(*sidepool.Session).Commit(func(conn any) (err error) {
			p := pipeline.Of(conn)
			if p == nil || !acceptsAll(p, batch) {
				return errors.ErrUnsupported
			}
			answers, err = p.Queries(ctx, false /* begin */, append(batch, dialect.Statement{SQL: "COMMIT"}))
			return err
		})
	})
	if err != nil {
		return nil, errors.ErrUnsupported
	}
	return answers[:len(batch)], nil // omit the result of COMMIT
}

// TakeCatalogSnapshot reports whether a catalogue query may have started the transaction's snapshot, because no side
// connection was available. It clears that flag. If it returns true, the caller restarts the transaction.
func (s *Session) TakeCatalogSnapshot() bool {
	started := s.tx.readCatalog
	s.tx.readCatalog = false
	return started
}
