package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// resolve looks up the relations that the statement's plan depends on.
func (s *step) resolve(ctx context.Context) (map[plan.Name]plan.Relation, error) {
	names := plan.Names(s.Statement)
	relations := make(map[plan.Name]plan.Relation, len(names))
	for _, name := range names {
		r, err := s.relation(ctx, name)
		if err == nil && len(names) == 1 && errors.Is(r.Err, meta.ErrNotATable) {
			if r.View, err = s.view(ctx, name); r.View != nil {
				base := plan.Name{Schema: r.View.Schema, Table: r.View.Table}
				relations[base], err = s.relation(ctx, base)
			}
		}
		if err != nil {
			return nil, err
		}
		relations[name] = r
	}
	return relations, nil
}

// relation leaves it to the planner whether an unusable table matters: a join may only read it.
func (s *step) relation(ctx context.Context, name plan.Name) (r plan.Relation, err error) {
	c := s.tx.conn
	if c.state.hasTemporary {
		if r.Temporary, err = c.dialect.IsTemporary(ctx, s.session, name.Schema, name.Table); err != nil || r.Temporary {
			return r, err
		}
	}
	path, err := c.searchPath(ctx)
	if err != nil && !(s.LocksOnly && errors.Is(err, sqlparse.ErrUnsupported)) { // which has no undo record to lose
		return r, err
	}
	r.Table, r.Err = s.lookup(ctx, path, name)
	if isRefusal(r.Err) || c.dialect.Classify(r.Err).Is(dialect.Denied) && !c.caps.ErrorAborts {
		return r, nil
	}
	return r, r.Err
}

func (s *step) lookup(ctx context.Context, path string, name plan.Name) (*schema.Table, error) {
	s.names = append(s.names, name)
	return s.dialect.Tables().Lookup(ctx, catalog{s.tx.conn}, path, name.Schema, name.Table)
}

// view returns nil unless the name is that of an updatable view of one table.
func (s *step) view(ctx context.Context, name plan.Name) (*sqlparse.View, error) {
	query, err := meta.ViewQuery(ctx, catalog{s.tx.conn}, s.dialect.ID(), name.Schema, name.Table)
	if err != nil || query == "" {
		return nil, err
	}
	if s.request.locksRead && !plan.Writes(s.Statement) {
		if reads, err := sqlparse.ReadsOf(s.dialect.ID(), 0, query, sqlparse.Read); err != nil || len(reads.Selects) > 1 {
			return nil, sqlparse.Refuse("a query of the view "+name.Table+", which has subqueries", "read its tables")
		}
	}
	view, ok, err := sqlparse.ReadView(s.dialect.ID(), query)
	if err != nil || !ok {
		return nil, err
	}
	return &view, nil
}

// verify has the schema of a target checked. Work that takes no images may lack the privileges for the check's lock,
// which shows as a hazard. The next statement then reads the table again.
func (s *step) verify(t plan.Target) {
	if (s.Strategy == plan.Direct || s.Strategy == plan.CheckThenRun) && len(t.Table.Hazards) > 0 {
		s.dialect.Tables().Invalidate(t.Statement.Schema, t.Statement.Table)
		return
	}
	s.tx.verify(t.Table, t.Updated())
}

// verify has the schema of a table checked before its rows change, once for each local transaction.
// Foreign keys are checked each time, as some servers can add one without locking its parent. updated is nil if rows are deleted.
func (t *Tx) verify(table *schema.Table, updated []string) {
	t.guard.tables = append(t.guard.tables, table)
	need := meta.NeedOf(table, updated == nil, updated)
	if have, ok := t.verified[table]; ok && have >= need && need != meta.NeedReferences {
		return
	}
	if probe := t.conn.dialect.Tables().Probe(table, need); probe.Lock != "" || len(probe.Queries) > 0 {
		if t.used { // its snapshot may hide a migration
			probe.Outside = &outside{source: t.conn.source, path: t.conn.state.path}
		}
		t.conn.session.checks = append(t.conn.session.checks, schemaCheck{table, need, probe})
	}
}

// confirm judges the answers to a check. After errSchemaChanged the cache has the new schema.
func (t *Tx) confirm(ctx context.Context, c schemaCheck, answers [][][]any) error {
	t.level = c.probe.Isolation(answers)
	if t.conn.learnSession(c.probe.Session(answers)) {
		return fmt.Errorf("table %s: %w", c.table.Name, errSchemaChanged)
	}
	fresh, err := t.conn.dialect.Tables().Confirm(ctx, catalog{t.conn}, c.table, c.probe, answers)
	if err != nil {
		return err
	}
	if !fresh {
		return fmt.Errorf("table %s: %w", c.table.Name, errSchemaChanged)
	}
	if side, ok := c.probe.Outside.(*outside); ok && side.failed && (c.need == meta.NeedReferences || !t.scope.LocksOnly) {
		return t.guard.arm(ctx, t.conn, c.need) // which covers this statement only
	}
	if c.probe.AdmitsDDL { // neither later statements nor other transactions can rely on this check
		return nil
	}
	if t.verified == nil {
		t.verified = map[*schema.Table]meta.Need{}
	}
	t.verified[c.table] = max(c.need, t.verified[c.table])
	t.holds = append(t.holds, c.probe.Hold())
	// Without a pipeline this may be Galera, whose DDL does not wait for locks, or a wrapper that traces every statement.
	if c.probe.Holdable() && t.conn.session.pipeline() != nil {
		t.conn.source.holdIfBusy(c.table)
	}
	return nil
}

// unverify must precede whatever may release the table locks that keep migrations out, since other transactions rely on
// them too.
func (t *Tx) unverify() {
	for _, release := range t.holds {
		release()
	}
	t.verified, t.holds = nil, nil
}
