package undecided

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/internal/committed"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Overrides returns the rows that a query must see in place of the stored ones, so that it does not see the changes of the
// transactions in TakenBack. The error may be committed.ErrCannotRewrite.
func (f *Findings) Overrides(own committed.Overlay) (committed.Overrides, error) {
	if slices.ContainsFunc(f.TakenBack, func(xid string) bool { return f.opaque[xid] }) {
		return nil, fmt.Errorf("%w: the changes of a transaction are unknown", committed.ErrCannotRewrite)
	}
	return committed.OverridesOf(f.matches, f.changes, f.TakenBack, own)
}

// OwnChanges returns the changes of the local transaction, for a query that runs in it.
func (s *Search) OwnChanges() committed.Overlay {
	own := committed.Overlay{Changes: committed.Changes{}}
	for _, t := range s.Tables() {
		own.Changes[t] = s.Own.Changes(t)
	}
	return own
}

// HasWriters reports whether another transaction has had changes in the statement's tables at any time of the view.
func (s *Search) HasWriters(ctx context.Context, v View) (bool, error) {
	list, err := s.list(ctx, v, nil)
	s.listed = nil
	return len(list.branches) > 0 || list.partial && !list.byLog, err
}

// Overlay is like OwnChanges for a query on a spare connection, which must be given these changes.
func (s *Search) Overlay(ctx context.Context, v View) (own committed.Overlay, _ error) {
	entries := s.Own.Journal.Changes()
	if len(entries) == 0 {
		return own, nil
	}
	errUnknown := fmt.Errorf("%w: it may depend on unknown changes of its own transaction", committed.ErrCannotRewrite)
	for _, t := range s.Own.Journal.Tables() {
		if len(t.Triggers) > 0 || s.Plan.ReadsAnything {
			return own, errUnknown
		}
	}
	if slices.ContainsFunc(s.Plan.Relations(), s.Own.mayHideChanges) {
		return own, errUnknown
	}
	own = s.OwnChanges()
	own.Outside = true
	own.Matches = s.Plan.Test(own.Changes, s.Own.Changes, s.database(ctx, v, false /* mayJoin */))
	return own, nil
}

// Rewriter returns a function that puts the overrides into the statement, and into AT's variants of it.
func (s *Search) Rewriter(catalog committed.Catalog, overrides committed.Overrides) session.Rewrite {
	if len(overrides) == 0 {
		return nil
	}
	return func(st dialect.Statement) (dialect.Statement, error) {
		tree, err := s.Session.Tree(st.SQL)
		if err != nil {
			return st, err
		}
		plan, err := committed.Analyze(committed.Statement{Dialect: s.Plan.Dialect, Tree: tree, Args: st.Args}, catalog)
		if err != nil || !slices.ContainsFunc(plan.Relations(), func(r committed.Relation) bool { return len(overrides[r.Table]) > 0 }) {
			return st, err
		}
		q, err := plan.Rewrite(overrides)
		return dialect.Statement{SQL: q.SQL, Args: q.Args}, err
	}
}

// ConfirmsRewrite reports whether a query that has run with the Overrides, and without a snapshot, has seen no other change
// that matters. reply is as for Find.
func (f *Findings) ConfirmsRewrite(ctx context.Context, v View, reply *Reply) (bool, error) {
	isTakenBack := setOf(f.TakenBack)
	takenBack := map[int64]bool{}
	for _, b := range f.branches {
		takenBack[b.ID] = isTakenBack[b.XID] && b.record != nil
	}
	after, err := f.search.find(ctx, v, reply, false /* skipsWhole */)
	if err != nil || after.partial {
		return false, err
	}

	// A rollback that has not yet taken a branch's record has not restored its rows either.
	stalled := slices.DeleteFunc(slices.Clone(after.branches), func(b *branch) bool { return !takenBack[b.ID] || b.State != ext.WriterRollingBack })
	gone, err := f.search.lackingRecords(ctx, v, stalled)
	for _, b := range stalled {
		if !slices.Contains(gone, b) {
			b.State = ext.WriterOpen
		}
	}
	return err == nil && committed.ConfirmsRewrite(plain(after.branches), takenBack), err
}

// WithoutHeldRows is like committed.Plan.WithoutHeldRows.
func (f *Findings) WithoutHeldRows(held []committed.TableRow) (_ committed.Query, skipped map[uint64]bool) {
	return f.search.Plan.WithoutHeldRows(f.matches, held)
}
