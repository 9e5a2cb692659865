package strategy

import (
	"cmp"
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var errSortsByHiddenColumn error = sqlparse.Refuse("an ORDER BY position beyond the select list", "correct the position")

// outcome holds the result of the application's statement, and its number of affected rows.
type outcome struct {
	session.Result
	count int
}

// send runs cmd, which is the application's statement or a rewritten form of it. An
// upsert may get a guard: an added assignment that fails the statement if it would
// update a row that AT has not saved (see guardUpsert).
func (s *Step) send(ctx context.Context, cmd session.Command) (outcome, error) {
	if s.needsGuard() {
		return sendGuarded(ctx, s, cmd)
	}
	return s.sendAsIs(ctx, cmd)
}

// sendAsIs runs cmd without a guard. It sets Changed once a write has run. It also
// adds the server's count of writes to Written, by which AT detects triggers that it
// cannot see.
func (s *Step) sendAsIs(ctx context.Context, cmd session.Command) (outcome, error) {
	cmd.StreamAfter = s.streamAfter
	if s.ListsRows() && s.Facts.Need != read.Locked && !plan.Writes(s.Statement) {
		cmd.MaxRows = maxReadRows // The next attempt leaves the rows of a larger result unlisted.
	}
	var result session.Result
	written, err := s.countWritesDuring(ctx, func() (err error) {
		if plan.Writes(s.Statement) {
			s.Session.NoteWrite()
		}
		result, err = s.Session.Run(ctx, cmd)
		return err
	})
	s.Written = s.Written.Plus(1, written)
	if err != nil {
		return outcome{}, err
	}
	s.Changed = plan.Writes(s.Statement)
	if cmd.Extra > 0 && s.sortsBeyond(result.Width) {
		return outcome{}, cmp.Or(result.Close(), errSortsByHiddenColumn)
	}
	if s.Changed && !s.Statement.Returns {
		result.Rows = nil
	}
	count, err := result.RowsAffected()
	if err != nil {
		return outcome{}, fmt.Errorf("table %s: count the rows changed: %w", s.Statement.Table, err)
	}
	return outcome{Result: result, count: int(count)}, nil
}

// sortsBeyond reports whether a query's ORDER BY has a position beyond the application's columns, whose number is width.
// The database accepts that mistake only because of AT's hidden columns.
func (s *Step) sortsBeyond(width int) bool {
	st := s.Request.Parsed
	return st.Reads != nil && !plan.Writes(st) && 0 < width && width < st.Reads.LastSortPosition
}

// run sends the statement as the application wrote it.
func (s *Step) run(ctx context.Context) (outcome, error) {
	return s.send(ctx, s.Request.Command(session.Buffer))
}

// runRebuilt sends the statement in b instead of the application's statement.
func (s *Step) runRebuilt(ctx context.Context, b *plan.Builder) (outcome, error) {
	return s.send(ctx, session.Command{Statement: b.Statement, Rebuilt: true, Fetch: s.Request.Command(session.Buffer).Fetch})
}

// withExtraColumns builds the statement with the n columns in list added to its result. The application does not see these
// columns.
func (s *Step) withExtraColumns(list string, n int) session.Command {
	text := s.Statement.Head + list + s.Statement.Tail
	return session.Command{Statement: dialect.Statement{SQL: text, Args: s.Request.Args}, Fetch: session.Buffer, Extra: n}
}

// queryWithDeferred runs queries that read the statement's rows for the undo record
// (image queries). It sends them in one round trip with the session's deferred work,
// which is BEGIN and the schema checks. If writes is true, the last query is the
// application's own change.
func (s *Step) queryWithDeferred(ctx context.Context, writes bool, queries ...dialect.Statement) ([][][]any, error) {
	// A debit of a counter (SET n = n - 1) sends the schema checks first, in a
	// separate round trip. The throughput of a hot counter depends on how long its
	// row stays locked.
	if s.recorder.Debit != journal.NoDebit {
		if err := s.Session.Flush(ctx); err != nil {
			return nil, err
		}
	}
	return s.Session.Carry(ctx, writes, queries...)
}

// imageSession is the session behind Step.Reader. It sends queries through Step.queryWithDeferred, so that the first
// image query shares its round trip with the deferred work.
type imageSession struct{ step *Step }

func (s imageSession) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	answers, err := s.step.queryWithDeferred(ctx, false /* writes */, dialect.Statement{SQL: query, Args: args})
	if err != nil {
		return nil, err
	}
	return answers[0], nil
}

func (s imageSession) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	return s.step.Session.Exec(ctx, query, args...)
}
