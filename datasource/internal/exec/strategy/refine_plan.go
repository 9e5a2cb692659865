package strategy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// ExpressionsPerQuery is the maximum number of expressions that AT evaluates in one SELECT.
const ExpressionsPerQuery = 500

// refinePlan implements plan.AskZero, plan.SelectRows and plan.EvaluateKeys. AT must
// know the keys of the rows that an INSERT creates, so that a rollback can delete
// them. The planner does no I/O, so it returns these preliminary strategies when the
// keys depend on information from the database:
//
//   - AskZero: whether an inserted 0 is stored as it is, or generates a key.
//   - SelectRows: the rows that the query of an INSERT … SELECT returns.
//   - EvaluateKeys: the values of expressions such as UUID().
//
// refinePlan queries that information, and replaces s.Plan with the refined plan.
func refinePlan(ctx context.Context, s *Step) error {
	if err := s.Session.Flush(ctx); err != nil {
		return err
	}

	t := s.Targets[0]
	switch s.Strategy {
	case plan.AskZero:
		zeroIsKey, err := s.keyFinder().ZeroIsKey(ctx, s.Session)
		if err != nil {
			return err
		}
		s.Plan, err = s.WithZeroKey(zeroIsKey)
		return err
	case plan.SelectRows:
		if s.LateRuns() >= unrestrictedRuns && t.Statement.Conflict == 0 && t.View == nil {
			s.Strategy = plan.SelectValues // The query's result keeps changing, so insert the rows of one run.
			return nil
		}
		if err := s.expectLateRows(ctx); err != nil {
			return err
		}
		rows, err := readSelectedRows(ctx, s, t)
		if err != nil {
			return err
		}
		s.Plan, err = s.WithSelected(rows)
		return err
	default: // plan.EvaluateKeys
		rows, err := evaluateExpressions(ctx, s, t)
		if err != nil {
			return err
		}
		s.Plan, err = s.WithRows(rows)
		return err
	}
}

// readSelectedRows runs the query of an INSERT … SELECT on its own, and returns its rows. It refuses a REPLACE if the
// isolation level allows phantoms.
func readSelectedRows(ctx context.Context, s *Step, t plan.Target) ([][]any, error) {
	if t.Statement.Conflict == sqlparse.Replace {
		if err := refuseUncounted(ctx, s); err != nil {
			return nil, err
		}
	}
	query, err := s.selectedQuery(ctx)
	if err != nil {
		return nil, err
	}

	var rows [][]any
	// RowPredictor identifies MySQL, whose driver may turn a TINYINT(1) into a
	// boolean. SelectIntegers avoids that.
	if _, ok := s.dialect.(dialect.RowPredictor); ok {
		rows, _, err = dialect.SelectIntegers(ctx, s.Session, query)
	} else {
		rows, err = s.Session.Query(ctx, query.SQL, query.Args...)
	}
	if err != nil {
		return nil, fmt.Errorf("read the rows for table %s: %w", t.Table.Name, err)
	}
	return rows, nil
}

// selectedQuery returns the query of an INSERT … SELECT as a separate statement. It adds an explicit LIMIT where
// necessary, so that a session's default limit cannot cut the result short.
func (s *Step) selectedQuery(ctx context.Context) (query dialect.Statement, err error) {
	query = s.Build().Clause("", s.Targets[0].Statement.Selected.Query).Statement
	query.SQL, err = sqlparse.WithLimit(s.dialect.ID(), s.Session.QuoteMode(), query.SQL, s.dialect.NoLimit())
	if err != nil {
		return query, err
	}
	return query, verifySelectedRows(ctx, s, query)
}

// evaluate returns the values that expressions would have in the statement.
func evaluate(ctx context.Context, s *Step, expressions []sqlparse.Expr) (_ []any, err error) {
	if s.mayReadSnapshot(ctx) {
		expressions, err = evaluateAsWrite(ctx, s, expressions)
		if err != nil {
			return nil, err
		}
	}
	query, separator := s.Build(), "SELECT "
	for _, e := range expressions {
		query.Clause(separator, sqlparse.Expr{SQL: s.keyFinder().Evaluate(e.SQL), Params: e.Params})
		separator = ", "
	}
	// The query has no table, so FOR UPDATE locks nothing. It only stops proxies from sending the query to a replica.
	rows, err := s.Session.Query(ctx, query.SQL+s.dialect.ForUpdate(dialect.LockRow, ""), query.Args...)
	if err != nil {
		return nil, err
	}
	return rows[0], nil
}

// evaluateExpressions has the database compute the plan's Expressions, such as UUID() in a key column. It returns the rows of the
// INSERT with the computed values. It also rewrites s.Request.SQL to insert exactly these values.
func evaluateExpressions(ctx context.Context, s *Step, t plan.Target) ([][]sqlparse.Value, error) {
	st := t.Statement
	var values []any
	for chunk := range slices.Chunk(s.Expressions, ExpressionsPerQuery) {
		var expressions []sqlparse.Expr
		for _, p := range chunk {
			expressions = append(expressions, st.Rows[p.Row][p.Column].Expr)
		}
		row, err := evaluate(ctx, s, expressions)
		if s.dialect.Classify(err).Is(dialect.StatementOnly) {
			// An expression that refers to other columns cannot be computed alone. Return the rows unchanged, and let
			// the planner decide.
			return st.Rows, nil
		}
		if err != nil {
			return nil, fmt.Errorf("compute the values for table %s: %w", t.Table.Name, err)
		}
		values = append(values, row...)
	}

	// Put the computed values into both the rows and the text.
	rows := slices.Clone(st.Rows)
	copied := 0 // the length of the prefix of st.Text that has been copied
	var text strings.Builder
	for i, p := range s.Expressions {
		written := st.Rows[p.Row][p.Column]
		value := sqlparse.Value{Kind: sqlparse.ValueNull}
		literal := "NULL"
		if values[i] != nil {
			c, _ := t.Table.Column(t.InsertColumns()[p.Column])
			var err error
			value.Literal, literal, err = s.keyFinder().Evaluated(c, values[i])
			if err != nil {
				return nil, fmt.Errorf("table %s: %s: %w", t.Table.Name, written.Expr.SQL, err)
			}
			value.Kind = sqlparse.ValueLiteral
		}
		// Keep the original expression in a branch that is never taken, so that the number of placeholders stays the
		// same.
		text.WriteString(st.Text[copied:written.From] + "CASE WHEN 1 = 1 THEN " + literal + " ELSE " + st.Text[written.From:written.To] + " END")
		rows[p.Row] = slices.Clone(rows[p.Row])
		rows[p.Row][p.Column] = value
		copied = written.To
	}
	s.Request.SQL = text.String() + st.Text[copied:]
	return rows, nil
}

// selectValues implements plan.SelectValues. It runs the query of an INSERT … SELECT, and then runs an INSERT … VALUES
// with the resulting rows in place of the original statement.
func selectValues(ctx context.Context, s *Step) (session.Result, error) {
	t := s.Targets[0]
	query, err := s.selectedQuery(ctx)
	if err != nil {
		return session.Result{}, err
	}
	rows, err := s.dialect.(dialect.RowPredictor).SelectArgs(ctx, s.Session, query, t.Table, t.InsertColumns())
	if err != nil {
		return session.Result{Summary: insertSummary{id: "0"}}, err
	}
	if len(rows) == 0 { // there is nothing to insert
		return session.Result{Summary: insertSummary{id: "0"}}, nil
	}
	s.Plan, s.Request.SQL, err = s.WithValues(rows)
	if err != nil {
		return session.Result{}, err
	}
	s.Request.Args = s.Args
	return runStrategy(ctx, s)
}
