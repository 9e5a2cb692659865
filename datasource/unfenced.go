package datasource

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// ErrUnfencedWrite means that a function of a TCC action or of a compensable call has tried to write outside of a fence's
// local transaction. Such a function may be repeated, and a cancel may run without its try, so the statement has not run.
var ErrUnfencedWrite = errors.New("an action writes without the fence")

const unfencedRemedy = "register the action with fence.Setup, and write through the tx that its functions get; " +
	"or use a context from datasource.AllowLocal if the write does no harm when it is repeated or its try has failed"

// CheckActionWrite logs or refuses a write that action a makes on conn without a fence. a may be nil.
// datasource/pgx calls it too.
func (s *strictConnector) CheckActionWrite(ctx context.Context, conn meta.Queryer, a *sqlctx.Action, query string) error {
	if a == nil {
		return nil
	}
	remedy := unfencedRemedy
	if !s.mayWrite(query) {
		writer, err := s.functions.writerIn(ctx, conn, query, nil /* exempt */)
		if err != nil {
			return s.lookupFailed(ctx, err)
		}
		if writer == "" {
			return nil
		}
		remedy = "the function " + writer + " may change rows; " + remedy
	}
	err := s.report(ctx, ErrUnfencedWrite, sqlCallers(), errdoc.UnfencedWrite.Text(remedy))
	if err == nil {
		return nil
	}
	if a.TryRefused {
		return fmt.Errorf("%w, and %w", sqlctx.ErrNothingToUndo, err)
	}
	a.Refuse(err)
	return err
}

// mayWrite judges by its keywords whether a text changes rows, or runs code that may do so.
func (s *strictConnector) mayWrite(query string) bool {
	switch sqlparse.Verb(s.dialect, query) {
	case "CALL", "EXECUTE", "TRUNCATE":
		return true
	case "DO": // On MySQL, it only evaluates expressions, as in DO RELEASE_LOCK('job').
		if s.dialect == PostgreSQL {
			return true
		}
	}
	return sqlparse.Writes(s.dialect, query)
}

// refusedResult returns the result of a statement without rows that strict mode has kept from running.
func refusedResult(err error) (driver.Result, error) {
	if errors.Is(err, sqlctx.ErrNothingToUndo) {
		return driver.RowsAffected(0), nil
	}
	return nil, err
}
