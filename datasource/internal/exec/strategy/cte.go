package strategy

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// cteWriter holds the state of one INSERT, UPDATE, DELETE or MERGE within a
// statement that runs with the plan.WritableCTE strategy. An example of a statement
// with two writers is:
//
//	WITH moved AS (DELETE FROM cart WHERE id = 7 RETURNING *) INSERT INTO orders SELECT * FROM moved
type cteWriter struct {
	plan.Target
	// locked holds the rows that were read and locked before the statement.
	locked image.Image
	// notLocked holds the rows that the last run changed although they were not in locked.
	notLocked image.Image
	// cascade holds the rows that foreign keys may change along with the locked rows. It may be nil.
	cascade *cascade
	changes changesByKind
}

// changesByKind holds the images of a writer's inserts, updates and deletes, indexed by sqlparse.Kind.
type changesByKind [sqlparse.Delete + 1]struct{ before, after image.Image }

// writableCTE implements plan.WritableCTE. It rewrites a PostgreSQL statement so
// that a single query makes the changes and returns both images: the changed rows as
// they were before and after. The before images come from the statement's own
// snapshot.
//
// The statement is rolled back to a savepoint and run again in two cases: another transaction has updated one of its
// rows since the snapshot, or it has changed rows that had to be locked beforehand (see cte_lock.go).
func writableCTE(ctx context.Context, s *Step) (session.Result, error) {
	tables := make([]*schema.Table, len(s.Targets))
	writers := make([]*cteWriter, len(s.Targets))
	for i, t := range s.Targets {
		tables[i] = t.Table
		writers[i] = &cteWriter{Target: t}
	}
	cte := s.imageReturner().CTE(s.Statement.Wrapped, tables)
	for {
		for _, w := range writers { // Lock before setting the savepoint, so that the locks survive a rollback to it.
			if err := w.lock(ctx, s); err != nil {
				return session.Result{}, err
			}
		}
		checkpoint, err := s.Mark(ctx, "qiao_cte")
		if err != nil {
			return session.Result{}, err
		}

		result, err := runCTE(ctx, s, cte, writers)
		runAgain := errors.Is(err, errNotLocked) || s.dialect.Classify(err).Is(dialect.ConcurrentUpdate)
		if runAgain {
			// Rerun returns nil if the retry policy allows another run.
			err = s.Rerun(ctx, retry.ConcurrentUpdate, fmt.Errorf("%w: %w", journal.ErrRowsMoved, err), checkpoint)
		}
		if err != nil {
			return result, err
		}
		if err := checkpoint.Release(ctx); err != nil {
			return result, err
		}
		if !runAgain {
			return result, nil
		}
	}
}

// runCTE runs the rewritten statement once and records its changes. The result contains only the rows that the
// application's original statement would have returned.
func runCTE(ctx context.Context, s *Step, cte dialect.CTE, writers []*cteWriter) (session.Result, error) {
	statement := dialect.Statement{SQL: cte.SQL, Args: s.Request.Args}
	out, err := s.send(ctx, session.Command{Statement: statement, Fetch: session.Buffer, Extra: cte.Extra})
	if err != nil {
		return session.Result{}, err
	}

	for _, w := range writers {
		w.changes = changesByKind{}
	}
	visible := map[int]bool{} // the indexes of the result rows that the application gets
	var updatedMeanwhile error
	for i, extra := range out.Extra {
		row, err := cte.Decode(extra)
		if s.dialect.Classify(err).Is(dialect.ConcurrentUpdate) {
			// Lock the row before the next run. Otherwise other writers of a busy row would overtake every run.
			w := writers[row.Table]
			w.notLocked.Rows = append(w.notLocked.Rows, row.After)
			updatedMeanwhile = err
			continue
		}
		if err != nil {
			return session.Result{}, err
		}
		if row.Kind != 0 { // the row describes a change
			if err := checkOrigin(s.Targets[row.Table].Table, [][]any{{row.OID}}, 0 /* column */); err != nil {
				return session.Result{}, err
			}
		}
		c := &writers[row.Table].changes[row.Kind]
		if row.Before != nil {
			c.before.Rows = append(c.before.Rows, row.Before)
		}
		if row.After != nil {
			c.after.Rows = append(c.after.Rows, row.After)
		}
		if row.Visible {
			visible[i] = true
		}
	}
	if updatedMeanwhile != nil {
		return session.Result{}, updatedMeanwhile
	}
	if err := checkLocked(ctx, s, writers); err != nil {
		return session.Result{}, err
	}

	out.Summary = session.Affected(len(visible))
	if out.Rows != nil {
		out.Rows.Filter(func(i int) bool { return visible[i] })
	}
	return out.Result, recordCTE(ctx, s, writers)
}
