package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// maxCTEAttempts bounds how often a statement runs while others change its rows at the same time.
const maxCTEAttempts = 20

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
func writableCTE(ctx context.Context, s *step) (Result, error) {
	tables, writers := make([]*schema.Table, len(s.Targets)), make([]*cteWriter, len(s.Targets))
	for i, t := range s.Targets {
		tables[i], writers[i] = t.Table, &cteWriter{Target: t}
	}
	cte := s.returner().CTE(s.Statement.Wrapped, tables)
	for attempt := 1; ; attempt++ {
		for _, w := range writers { // outside of the savepoint, so that the locks outlast the attempt
			if err := w.lock(ctx, s); err != nil {
				return Result{}, err
			}
		}
		if _, err := s.session.Exec(ctx, "SAVEPOINT qiao_cte"); err != nil {
			return Result{}, err
		}
		result, err := runCTE(ctx, s, cte, writers)
		again := errors.Is(err, errNotLocked) || s.dialect.Classify(err).Is(dialect.ConcurrentUpdate)
		if again && attempt == maxCTEAttempts {
			return Result{}, fmt.Errorf("%w: %w", ErrRowsMoved, err)
		} else if again {
			_, err = s.session.Exec(ctx, "ROLLBACK TO SAVEPOINT qiao_cte")
		}
		if err == nil {
			_, err = s.session.Exec(ctx, "RELEASE SAVEPOINT qiao_cte")
		}
		if err != nil || !again {
			return result, err
		}
		s.changed = false
	}
}

func runCTE(ctx context.Context, s *step, cte dialect.CTE, writers []*cteWriter) (Result, error) {
	out, err := s.send(ctx, Command{Statement: dialect.Statement{SQL: cte.SQL, Args: s.request.Args}, Fetch: Buffer, Extra: cte.Extra})
	if err != nil {
		return Result{}, err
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
			return Result{}, err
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
		return Result{}, err
	}
	if out.Summary = affected(len(visible)); out.Rows != nil {
		out.Rows.Filter(func(i int) bool { return visible[i] })
	}
	return out.Result, recordCTE(ctx, s, writers)
}
