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

// cteWriter is a query of the statement that writes.
type cteWriter struct {
	plan.Target
	// locked are the rows that were read before the statement, and missed those that the last attempt needed besides.
	locked, missed image.Image
	// cascade is that of the locked rows, or nil.
	cascade *cascade
	changes changesByKind
}

type changesByKind [sqlparse.Delete + 1]struct{ before, after image.Image }

// writableCTE runs a rewritten statement that reads its before images from its own snapshot. It runs again if another
// transaction has replaced one of the rows since, or if it has changed rows that should have been locked beforehand.
func writableCTE(ctx context.Context, s *Step) (session.Result, error) {
	tables := make([]*schema.Table, len(s.Targets))
	writers := make([]*cteWriter, len(s.Targets))
	for i, t := range s.Targets {
		tables[i] = t.Table
		writers[i] = &cteWriter{Target: t}
	}
	cte := s.returner().CTE(s.Statement.Wrapped, tables)
	for {
		for _, w := range writers { // outside of the savepoint, so that the locks outlast the attempt
			if err := w.lock(ctx, s); err != nil {
				return session.Result{}, err
			}
		}
		checkpoint, err := s.Mark(ctx, "qiao_cte")
		if err != nil {
			return session.Result{}, err
		}
		result, err := runCTE(ctx, s, cte, writers)
		again := errors.Is(err, errNotLocked) || s.dialect.Classify(err).Is(dialect.ConcurrentUpdate)
		if again {
			err = s.Rerun(ctx, retry.ConcurrentUpdate, fmt.Errorf("%w: %w", journal.ErrRowsMoved, err), checkpoint)
		}
		if err == nil {
			err = checkpoint.Release(ctx)
		}
		if err != nil || !again {
			return result, err
		}
	}
}

func runCTE(ctx context.Context, s *Step, cte dialect.CTE, writers []*cteWriter) (session.Result, error) {
	out, err := s.send(ctx, session.Command{Statement: dialect.Statement{SQL: cte.SQL, Args: s.Request.Args}, Fetch: session.Buffer, Extra: cte.Extra})
	if err != nil {
		return session.Result{}, err
	}
	for _, w := range writers {
		w.changes = changesByKind{}
	}
	visible := map[int]bool{}
	for i, extra := range out.Extra {
		row, err := cte.Decode(extra)
		if err == nil && row.Kind != 0 {
			err = checkOrigin(s.Targets[row.Table].Table, [][]any{{row.OID}}, 0)
		}
		if err != nil {
			return session.Result{}, err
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
	if err := checkLocked(ctx, s, writers); err != nil {
		return session.Result{}, err
	}
	out.Summary = session.Affected(len(visible))
	if out.Rows != nil {
		out.Rows.Filter(func(i int) bool { return visible[i] })
	}
	return out.Result, recordCTE(ctx, s, writers)
}
