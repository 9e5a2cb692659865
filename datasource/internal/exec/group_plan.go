package exec

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// plan takes statements up to the first that needs round trips of its own, or is refused.
func (g *group) plan(ctx context.Context, batch []Request) error {
	g.settings = map[uint32]map[string]string{}
	prepared := map[*schema.Table]bool{}
	for _, r := range batch {
		s, err := g.planStep(ctx, r)
		if s != nil && len(s.Targets) > 0 && !prepared[s.Targets[0].Table] {
			prepared[s.Targets[0].Table], err = true, s.prepareUndo(ctx)
			maps.Copy(g.settings, s.journal.settings)
		}
		if err != nil && g.tx.conn.dialect.Classify(err) != 0 { // the database has aborted the transaction
			return err
		}
		if err != nil || s == nil || !g.fits(s) { // the statement reports its error when its turn comes
			break
		}
		g.steps = append(g.steps, s)
	}
	return nil
}

// planStep returns nil for a statement that cannot be in any group.
func (g *group) planStep(ctx context.Context, r Request) (*step, error) {
	t, c := g.tx, g.tx.conn
	// Later statements are planned before it runs, so it must not change what they mean. Their rows are locked before it
	// runs, so it must take no lock that the program means to have first.
	if !IsPlain(c.dialect.ID(), r.SQL) || r.Parsed.ChangesSession || slices.ContainsFunc(r.Parsed.Calls, isAdvisoryLock) {
		return nil, nil
	}
	c.watch(r.SQL)
	if locks, err := c.mustLock(ctx, t.scope, r.Parsed); err != nil || locks {
		return nil, err
	}
	unproven, err := c.checkCalls(ctx, t.scope, r.Parsed)
	sets := c.state.callsSet
	if c.state.callsSet = false; err != nil || unproven != nil || sets {
		return nil, err
	}
	args, err := c.positional(ctx, r)
	if err != nil {
		return nil, err
	}
	s := newStep(t, r, args, Buffer)
	if err := s.makePlan(ctx); err != nil || !s.groupable() {
		return nil, err
	}
	return s, nil
}

func isAdvisoryLock(call sqlparse.Call) bool { return strings.Contains(call.Name, "advisory") }

// groupable reports whether all queries for the statement's images are known before any of them is answered. Those of
// a DELETE's cascades are the exception: runCascading shares them.
func (s *step) groupable() bool {
	st := s.Statement
	if s.Strategy == plan.Direct { // it must take no lock that the program means to have before the later rows
		return st.Kind == sqlparse.Read && st.Lock == sqlparse.Lock{} && !st.NestedLock
	}
	if len(s.Targets) != 1 || st.Joined != nil || s.FiresTriggers() || s.OneWay() || s.Threshold() {
		return false
	}
	t := s.Targets[0]
	if t.View != nil || s.cascades() && st.Kind != sqlparse.Delete || len(t.Table.Unproven) > 0 && s.touchesRows() {
		return false
	}
	switch s.Strategy {
	case plan.Returning, plan.KeylessReturning, plan.PipelinedImage, plan.ImageReturning:
		// A subquery may choose other rows after the earlier statements than when the group queues.
		foreseeable := !st.WhereHasSubquery || len(s.KnownRows().Rows) > 0
		return foreseeable && !slices.ContainsFunc(st.Set, t.Table.IsKey)
	case plan.UpsertReturning:
		return st.Conflict == sqlparse.Skip || !t.Table.Partitioned && len(s.Conflicts) > 0 && len(s.Conflicts) <= searchesPerQuery &&
			!slices.ContainsFunc(s.Conflicts, func(c plan.Conflict) bool { return c.Inexact != nil })
	}
	return false
}

// cascades reports whether foreign keys may change other rows along with the statement's.
func (s *step) cascades() bool { return len(s.Targets) > 0 && len(s.Targets[0].Cascades()) > 0 }

// fits keeps the DELETEs of a table with cascades in a group of their own.
func (g *group) fits(s *step) bool {
	if len(g.steps) == 0 {
		return true
	}
	first := g.steps[0]
	return first.cascades() == s.cascades() && (!s.cascades() || first.Targets[0].Table == s.Targets[0].Table)
}
