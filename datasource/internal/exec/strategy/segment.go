package strategy

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

const (
	segmentSavepoint = "qiao_group"
	// largeSegment is the number of statements from which a segment is worth a savepoint, even if the transaction has
	// already used attempt.MaxSubtransactions of them.
	largeSegment = 32
)

// errOneByOne means that the statements of a segment cannot run together after all. The executor then runs each with
// its own strategy.
var errOneByOne = errors.New("the statements cannot run together")

// Segment is a run of consecutive statements in a pgx batch that AT executes
// together. They share one reservation of rows in the coordinator's lock queue, one
// schema check and one round trip. Each statement is a Step, with its own plan and
// its own images: the rows before and after it, which a rollback needs.
//
// The executor calls Add for each statement, and then Prepare, Foresee (if it reserves rows), Run and Finish.
type Segment struct {
	Env
	Steps []*Step

	batcher session.Batcher
	// prepared is the set of tables for which prepareUndo has run.
	prepared map[*schema.Table]bool
	// settings holds the session settings that prepareUndo has read, by table OID.
	settings map[uint32]map[string]string
	// matched holds the existing rows that each statement has changed.
	matched map[*Step]image.Image
}

// NewSegment returns an empty segment that sends its statements through batcher.
func NewSegment(env Env, batcher session.Batcher) *Segment {
	// In a segment, a row may always begin to match between the query for a before
	// image and its statement.
	env.ExpectsLateRows = true
	return &Segment{
		Env:      env,
		batcher:  batcher,
		prepared: map[*schema.Table]bool{},
		settings: map[uint32]map[string]string{},
		matched:  map[*Step]image.Image{},
	}
}

// Add plans a statement, and appends it to the segment if it can run together with the earlier statements. It reports
// whether the statement was appended.
func (g *Segment) Add(ctx context.Context, call Call) (bool, error) {
	s := NewStep(g.Env, call)
	if err := s.MakePlan(ctx); err != nil {
		return false, err
	}
	if !s.fitsSegments() || s.returnsCounter() {
		return false, nil
	}
	if len(s.Targets) > 0 && !g.prepared[s.Targets[0].Table] {
		g.prepared[s.Targets[0].Table] = true
		if err := s.prepareUndo(ctx); err != nil {
			return false, err
		}
		maps.Copy(g.settings, s.recorder.Settings)
	}
	if !g.fits(s) {
		return false, nil
	}
	g.Steps = append(g.Steps, s)
	return true, nil
}

// Worthwhile reports whether running the statements together is worth the savepoint that a segment may need.
func (g *Segment) Worthwhile() bool {
	if len(g.Steps) >= largeSegment {
		return true
	}
	return len(g.Steps) > 1 && g.Session.Savepoints(segmentSavepoint) < attempt.MaxSubtransactions
}

// fitsSegments reports whether the statement can be part of a segment. That requires all queries for its images to be
// known in advance, without depending on another query's result. The queries for the cascades of a DELETE are the
// exception: runCascading runs them once for the whole segment.
func (s *Step) fitsSegments() bool {
	st := s.Statement
	if s.Strategy == plan.Direct {
		// A query must take no locks. The segment reserves its rows up front, and the program may intend to get the
		// query's lock before the rows of later statements.
		return st.Kind == sqlparse.Read && st.Lock == sqlparse.Lock{} && !st.NestedLock
	}

	if len(s.Targets) != 1 || st.Joined != nil {
		return false
	}
	if s.FiresTriggers() || s.OneWay() || s.Threshold() {
		// Triggers, row-level security that may forbid the undo (OneWay), and a test of
		// a counter's bound (Threshold) each need extra queries of their own.
		return false
	}
	t := s.Targets[0]
	if t.View != nil {
		return false
	}
	if s.Cascades() && st.Kind != sqlparse.Delete {
		return false
	}
	if len(t.Table.Unproven) > 0 && s.TouchesRows() { // NOT VALID constraints need a query too
		return false
	}

	switch s.Strategy {
	case plan.Returning, plan.KeylessReturning, plan.PipelinedImage, plan.ImageReturning:
		// The segment queues for its rows before any statement runs. A subquery may select different rows once the
		// earlier statements have run.
		foreseeable := !st.WhereHasSubquery || len(s.KnownRows().Rows) > 0
		return foreseeable && !slices.ContainsFunc(st.Set, t.Table.IsKey)
	case plan.UpsertReturning:
		if st.Conflict == sqlparse.Skip {
			return true
		}
		fitsOneQuery := len(s.Conflicts) > 0 && len(s.Conflicts) <= SearchesPerQuery
		return !t.Table.Partitioned && fitsOneQuery && !s.hasInexactSearch()
	}
	return false
}

// hasInexactSearch reports whether any of an upsert's searches for conflicting rows
// is inexact, which means that it may also find rows that do not conflict. See
// plan.Conflict.Inexact.
func (s *Step) hasInexactSearch() bool {
	return slices.ContainsFunc(s.Conflicts, func(c plan.Conflict) bool { return c.Inexact != nil })
}

// fits reports whether s can join the statements that are already in the segment. DELETEs with cascades share a segment
// only with other DELETEs of the same table.
func (g *Segment) fits(s *Step) bool {
	if len(g.Steps) == 0 {
		return true
	}
	first := g.Steps[0]
	if !s.Cascades() {
		return !first.Cascades()
	}
	return first.Cascades() && first.Targets[0].Table == s.Targets[0].Table
}

// Prepare schedules the schema checks. It checks a table once rather than for each statement, unless a later statement
// needs a more thorough check.
func (g *Segment) Prepare() {
	needs := map[*schema.Table]meta.Need{}
	for _, s := range g.Steps {
		for _, t := range s.Targets {
			if need := meta.NeedOf(t.Table, t.Updated() == nil, t.Updated()); need > needs[t.Table] {
				needs[t.Table] = need
				s.scheduleSchemaCheck(t)
			}
		}
	}
}

// allowRewind sets the segment's savepoint, unless it is already set or the transaction can restart. It must be called
// before any work that may have to be rolled back so that the statements can run one by one.
func (g *Segment) allowRewind(ctx context.Context) (err error) {
	if g.Savepoint == nil && !g.State.Restartable() {
		g.Savepoint, err = g.Mark(ctx, segmentSavepoint)
	}
	return err
}

// Run executes the statements and records their changes. After an error it returns the results of the statements before
// the failure. The Changed field then shows whether the statements were sent.
func (g *Segment) Run(ctx context.Context) ([]session.Result, error) {
	if err := g.Session.Flush(ctx); err != nil {
		return nil, err
	}
	if g.Steps[0].Cascades() {
		return g.runCascading(ctx)
	}
	return g.run(ctx)
}

// Finish checks for writes by unknown triggers or foreign keys, and releases the segment's savepoint. Call it after Run
// has succeeded and its results have been accepted.
func (g *Segment) Finish(ctx context.Context) error {
	if err := g.CheckUnseen(ctx); err != nil {
		return err
	}
	if g.Savepoint == nil {
		return nil
	}
	return g.Savepoint.Release(ctx)
}
