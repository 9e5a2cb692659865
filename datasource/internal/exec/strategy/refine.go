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

// ExpressionsPerQuery bounds the result columns of one query.
const ExpressionsPerQuery = 500

// refine asks the database what the plan of an INSERT depends on, and plans the rest.
func refine(ctx context.Context, s *Step) (err error) {
	if err := s.Session.Flush(ctx); err != nil {
		return err
	}
	switch t := s.Targets[0]; s.Strategy {
	case plan.AskZero:
		var stored bool
		stored, err = s.keyFinder().ZeroIsKey(ctx, s.Session)
		if err == nil {
			s.Plan, err = s.WithZeroKey(stored)
		}
	case plan.SelectRows:
		if t.Statement.Conflict == sqlparse.Replace {
			if err := refuseUncounted(ctx, s); err != nil {
				return err
			}
		}
		var query dialect.Statement
		query, err = s.selectedQuery()
		if err != nil {
			return err
		}
		var rows [][]any
		if _, ok := s.dialect.(dialect.RowPredictor); ok {
			rows, _, err = dialect.SelectIntegers(ctx, s.Session, query)
		} else {
			rows, err = s.Session.Query(ctx, query.SQL, query.Args...)
		}
		if err != nil {
			return fmt.Errorf("read the rows for table %s: %w", t.Table.Name, err)
		}
		s.Plan, err = s.WithSelected(rows)
	default:
		var rows [][]sqlparse.Value
		rows, err = evaluate(ctx, s, t)
		if err == nil {
			s.Plan, err = s.WithRows(rows)
		}
	}
	return err
}

// selectedQuery returns the query of an INSERT … SELECT, such that it gives all rows when it runs by itself.
func (s *Step) selectedQuery() (query dialect.Statement, err error) {
	query = s.Build().Clause("", s.Targets[0].Statement.Selected.Query).Statement
	query.SQL, err = sqlparse.WithLimit(s.dialect.ID(), s.Session.QuoteMode(), query.SQL, s.dialect.NoLimit())
	return query, err
}

// evaluate returns the rows of an INSERT with the values of the plan's expressions, and puts these into its text.
func evaluate(ctx context.Context, s *Step, t plan.Target) ([][]sqlparse.Value, error) {
	st := t.Statement
	var values []any
	for chunk := range slices.Chunk(s.Expressions, ExpressionsPerQuery) {
		query := s.Build()
		separator := "SELECT "
		for _, p := range chunk {
			e := st.Rows[p.Row][p.Column].Expr
			query.Clause(separator, sqlparse.Expr{SQL: s.keyFinder().Evaluate(e.SQL), Params: e.Params})
			separator = ", "
		}
		// The lock is on no table: it keeps proxies from asking a replica.
		answer, err := s.Session.Query(ctx, query.SQL+s.dialect.ForUpdate(dialect.LockRow, ""), query.Args...)
		if s.dialect.Classify(err).Is(dialect.StatementOnly) { // one names other columns; the planner decides what then
			return st.Rows, nil
		}
		if err != nil {
			return nil, fmt.Errorf("compute the values for table %s: %w", t.Table.Name, err)
		}
		values = append(values, answer[0]...)
	}
	rows := slices.Clone(st.Rows)
	done := 0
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
		// The expression stays in the text, because placeholders are counted.
		text.WriteString(st.Text[done:written.From] + "CASE WHEN 1 = 1 THEN " + literal + " ELSE " + st.Text[written.From:written.To] + " END")
		rows[p.Row] = slices.Clone(rows[p.Row])
		rows[p.Row][p.Column] = value
		done = written.To
	}
	s.Request.SQL = text.String() + st.Text[done:]
	return rows, nil
}

func selectValues(ctx context.Context, s *Step) (session.Result, error) {
	t := s.Targets[0]
	query, err := s.selectedQuery()
	if err != nil {
		return session.Result{}, err
	}
	rows, err := s.dialect.(dialect.RowPredictor).SelectArgs(ctx, s.Session, query, t.Table, t.InsertColumns())
	if err != nil || len(rows) == 0 {
		return session.Result{Summary: inserted{0, "0"}}, err
	}
	s.Plan, s.Request.SQL, err = s.WithValues(rows)
	if err != nil {
		return session.Result{}, err
	}
	s.Request.Args = s.Args
	return s.runStrategy(ctx)
}
