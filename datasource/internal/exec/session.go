package exec

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// session is the application's connection with the work that is deferred on it: BEGIN, and schema checks. That work
// shares the round trip of the next image where it can, and otherwise goes out before anything else does.
type session struct {
	conn   *Conn
	driver Driver
	// beginDue means that the server is not known to have begun the transaction, and beginSent that it may have.
	beginDue, beginSent bool
	checks              []schemaCheck
	// writes counts the statements that AT has sent to change rows.
	writes int
	// servesWrite means that AT's queries are a part of a statement that writes.
	servesWrite bool
}

// schemaCheck asks whether a cached table is still as the database has it.
type schemaCheck struct {
	table *schema.Table
	need  meta.Need
	probe meta.Probe
}

func (s *session) pipeline() pipeline.Pipeline {
	if !s.conn.source.Pipelining {
		return nil
	}
	return s.driver.Pipeline()
}

func (s *session) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if err := s.flush(ctx); err != nil {
		return nil, err
	}
	return s.driver.Query(ctx, s.ownText(query), args...)
}

// ownText frees a query of AT's own from a time limit that the application's statement does not have.
func (s *session) ownText(query string) string {
	if d, ok := s.conn.dialect.(dialect.SelectTimer); ok && s.servesWrite {
		return d.Untimed(query, s.conn.state.quoteMode)
	}
	return query
}

func (s *session) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	if err := s.flush(ctx); err != nil {
		return 0, err
	}
	if verb := sqlparse.Verb(s.conn.dialect.ID(), query); verb == "INSERT" || verb == "UPDATE" || verb == "DELETE" {
		s.writes++
	}
	return s.driver.Exec(ctx, query, args...)
}

// run sends a statement of the application.
func (s *session) run(ctx context.Context, cmd Command) (Result, error) {
	if err := s.flush(ctx); err != nil {
		return Result{}, err
	}
	result, err := s.driver.Run(ctx, cmd)
	if cmd.Fetch == Buffer {
		result.Summary = affected(len(result.Extra))
	}
	return result, err
}

func (s *session) deferred() bool { return s.beginDue || len(s.checks) > 0 }

// flush sends the deferred work.
func (s *session) flush(ctx context.Context) error {
	if !s.deferred() {
		return nil
	}
	_, err := s.carry(ctx, false)
	return err
}

// images runs queries that lock the tables under check, and return the columns of images. With writes, the last one is
// the application's own change.
func (s *session) images(ctx context.Context, writes bool, queries ...dialect.Statement) ([][][]any, error) {
	// A query that was made for a stale schema may fail. Where that aborts the transaction, it must be able to restart.
	// The rate of a hot counter depends on how long its row is locked, so a debit checks the schema before that.
	if p, t := s.pipeline(), s.conn.tx; s.deferred() &&
		(s.conn.caps.ErrorAborts && !t.restartable() || t.journal.debits || p != nil && !accepts(p, queries)) {
		if err := s.flush(ctx); err != nil {
			return nil, err
		}
	}
	return s.carry(ctx, writes, queries...)
}

// carry sends queries with the deferred work. A probe follows the statement that locks its table, so no DDL can come
// between the probe and the end of the transaction.
func (s *session) carry(ctx context.Context, writes bool, queries ...dialect.Statement) ([][][]any, error) {
	checks := s.checks
	s.checks = nil
	var batch []dialect.Statement
	for _, c := range checks {
		if c.probe.Lock != "" && !writes && (len(queries) == 0 || !c.probe.ImageLocks) {
			batch = append(batch, dialect.Statement{SQL: c.probe.Lock})
		}
	}
	first := len(batch)
	batch = append(batch, queries...)
	for _, c := range checks {
		for _, query := range c.probe.Queries {
			batch = append(batch, dialect.Statement{SQL: query})
		}
	}
	answers, err := s.send(ctx, batch)
	if err != nil {
		return nil, err
	}
	if err := s.confirm(ctx, checks, answers[first+len(queries):]); err != nil {
		return nil, err
	}
	return answers[first : first+len(queries)], nil
}

// confirm judges checks by answers that begin with those to their probes.
func (s *session) confirm(ctx context.Context, checks []schemaCheck, answers [][][]any) error {
	for _, c := range checks {
		if err := s.conn.tx.confirm(ctx, c, answers[:len(c.probe.Queries)]); err != nil {
			return err
		}
		answers = answers[len(c.probe.Queries):]
	}
	return nil
}

// send runs a batch in as few round trips as the connection allows.
func (s *session) send(ctx context.Context, batch []dialect.Statement) (answers [][][]any, err error) {
	batch = slices.Clone(batch)
	for i := range batch {
		batch[i].SQL = s.ownText(batch[i].SQL)
	}
	p := s.pipeline()
	together := p != nil && (s.beginDue || len(batch) > 1) && accepts(p, batch)
	if together {
		answers, err = p.Queries(ctx, s.beginDue, batch)
	} else if s.beginDue {
		_, err = p.Queries(ctx, true, nil)
	}
	// After an error BEGIN is sent again, as it may be what failed. Nothing has been changed that this could commit.
	s.beginSent, s.beginDue = true, s.beginDue && err != nil
	for i := 0; i < len(batch) && !together && err == nil; i++ {
		var rows [][]any
		rows, err = s.driver.Query(ctx, batch[i].SQL, batch[i].Args...)
		answers = append(answers, rows)
	}
	return answers, err
}

// end ends a transaction whose BEGIN was deferred. COMMIT may take as long as the caller allows, since a server may wait
// for its replicas. ROLLBACK must run even after that.
func (s *session) end(ctx context.Context, statement string) error {
	if s.beginDue = false; !s.beginSent {
		return nil
	}
	if statement == "ROLLBACK" {
		caller := ctx
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(caller, func() { time.AfterFunc(cleanupWait, cancel) })()
	}
	return s.pipeline().End(ctx, statement)
}

func accepts(p pipeline.Pipeline, batch []dialect.Statement) bool {
	return !slices.ContainsFunc(batch, func(s dialect.Statement) bool { return !p.Accepts(s) })
}

// imageSession lets each query carry the deferred work.
type imageSession struct{ *session }

func (s imageSession) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	answers, err := s.images(ctx, false, dialect.Statement{SQL: query, Args: args})
	if err != nil {
		return nil, err
	}
	return answers[0], nil
}
