package strategy

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// resolveRelations looks up the tables and views (the relations) that the planner
// needs for the statement. If the statement's only relation is a view of one table,
// it also looks up that table.
func (s *Step) resolveRelations(ctx context.Context) (plan.Relations, error) {
	names := plan.Names(s.Statement)
	relations := make(plan.Relations, 0, len(names))
	for _, name := range names {
		r, err := s.lookupRelation(ctx, name)
		if err != nil {
			return nil, err
		}
		if len(names) == 1 && errors.Is(r.Err, meta.ErrNotATable) {
			r.View, err = s.lookupView(ctx, name)
			if err != nil {
				return nil, err
			}
		}
		relations = append(relations, r)
		if r.View != nil {
			base, err := s.lookupRelation(ctx, plan.Name{Schema: r.View.Schema, Table: r.View.Table})
			return append(relations, base), err
		}
	}
	return relations, nil
}

// lookupRelation looks up one name. If the table is unusable for AT, the reason goes into r.Err instead of failing the
// lookup. The planner decides whether that matters, because a join may only read the table.
func (s *Step) lookupRelation(ctx context.Context, name plan.Name) (r plan.Relation, err error) {
	r.Name = name
	if s.Session.HasTemporary() {
		r.Temporary, err = s.dialect.IsTemporary(ctx, s.Session, name.Schema, name.Table)
		if err != nil {
			return r, err
		}
		if r.Temporary && !s.LocksOnly && plan.Writes(s.Statement) && !s.Session.IsScratch(name.Table, s.State.Scope().XID) {
			return r, sqlparse.Refuse("a change of the temporary table "+name.Table+", which is older than the global transaction, "+
				"and which a rollback cannot restore", "create it in the global transaction if it is scratch space; otherwise use an ordinary table")
		}
		if r.Temporary {
			return r, nil
		}
	}

	path, err := s.Session.ReadPath(ctx)
	// LocksOnly work, which is outside of global transactions but respects their
	// locks, may use an unsupported search path. It writes no undo record that phase
	// two could fail to find.
	tolerated := s.LocksOnly && errors.Is(err, sqlparse.ErrUnsupported)
	if err != nil && !tolerated {
		return r, err
	}

	r.Table, r.Err = s.Lookup(ctx, path, name)
	if plan.IsRefusal(r.Err) {
		return r, nil
	}
	if s.dialect.Classify(r.Err).Is(dialect.Denied) && !s.caps.ErrorAborts { // the transaction survives the missing privilege
		return r, nil
	}
	return r, r.Err
}

// lookupView returns the parsed definition of an updatable view of one table. It returns nil if name refers to anything else.
func (s *Step) lookupView(ctx context.Context, name plan.Name) (*sqlparse.View, error) {
	query, err := meta.ViewQuery(ctx, s.Session.Catalog(), s.dialect.ID(), name.Schema, name.Table)
	if err != nil {
		return nil, err
	}
	if query == "" {
		return nil, nil
	}

	// A query that must lock its rows cannot see, or lock, the rows behind a view's
	// subqueries.
	if s.ListsRows() && !plan.Writes(s.Statement) {
		reads, err := sqlparse.ReadsOf(s.dialect.ID(), 0, query, sqlparse.Read)
		mayHaveSubqueries := err != nil || len(reads.Selects) > 1
		if mayHaveSubqueries {
			return nil, sqlparse.Refuse("a query of the view "+name.Table+", which has subqueries", "read its tables")
		}
	}

	view, ok, err := sqlparse.ReadView(s.dialect.ID(), query)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	return &view, nil
}

// scheduleSchemaCheck schedules the check that the cached schema of one of the
// statement's tables is still current.
//
// A statement that saves no rows for a rollback (takes no images) may run without
// the privileges that the check needs for its table lock. Missing privileges show up
// in the table's Hazards. In that case the table is dropped from the cache instead,
// so that the next statement reads its schema again.
func (s *Step) scheduleSchemaCheck(t plan.Target) {
	takesNoImages := s.Strategy == plan.Direct || s.Strategy == plan.CheckThenRun
	if takesNoImages && len(t.Table.Hazards) > 0 {
		s.dialect.Tables().Invalidate(t.Statement.Schema, t.Statement.Table)
		return
	}
	s.Verify(t.Table, t.Updated())
}
