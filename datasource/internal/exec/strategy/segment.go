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
	// largeSegment is the size from which a segment is worth a savepoint even after attempt.MaxSubtransactions.
	largeSegment = 32
)

// errOneByOne means that the statements of a segment turn out to need their own strategies.
var errOneByOne = errors.New("the statements cannot run together")

// Segment is consecutive statements of a batch. They share a reservation, a schema check and a round trip.
type Segment struct {
	Env
	Steps []*Step

	batcher session.Batcher
	// prepared are the tables whose undo is prepared, and settings what that has read.
	prepared map[*schema.Table]bool
	settings map[uint32]map[string]string
	// matched has the existing rows that each statement has changed.
	matched map[*Step]image.Image
}

// NewSegment returns an empty one.
func NewSegment(env Env, batcher session.Batcher) *Segment {
	env.ExpectsLateRows = true
	return &Segment{
		Env: env, batcher: batcher,
		prepared: map[*schema.Table]bool{}, settings: map[uint32]map[string]string{}, matched: map[*Step]image.Image{},
	}
}

// Add plans a statement, and reports whether it has become a part of the segment.
func (g *Segment) Add(ctx context.Context, call Call) (bool, error) {
	s := NewStep(g.Env, call)
	if err := s.MakePlan(ctx); err != nil || !s.fitsSegments() {
		return false, err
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

// Worthwhile reports whether the statements should run together.
func (g *Segment) Worthwhile() bool {
	return len(g.Steps) >= largeSegment || len(g.Steps) > 1 && g.Session.Savepoints(segmentSavepoint) < attempt.MaxSubtransactions
}

// fitsSegments reports whether all queries for the statement's images are known before any of them is answered. Those of
// a DELETE's cascades are the exception: runCascading shares them.
func (s *Step) fitsSegments() bool {
	st := s.Statement
	if s.Strategy == plan.Direct { // it must take no lock that the program means to have before the later rows
		return st.Kind == sqlparse.Read && st.Lock == sqlparse.Lock{} && !st.NestedLock
	}
	if len(s.Targets) != 1 || st.Joined != nil || s.FiresTriggers() || s.OneWay() || s.Threshold() {
		return false
	}
	t := s.Targets[0]
	if t.View != nil || s.Cascades() && st.Kind != sqlparse.Delete || len(t.Table.Unproven) > 0 && s.TouchesRows() {
		return false
	}
	switch s.Strategy {
	case plan.Returning, plan.KeylessReturning, plan.PipelinedImage, plan.ImageReturning:
		// A subquery may choose other rows after the earlier statements than when the segment queues.
		foreseeable := !st.WhereHasSubquery || len(s.KnownRows().Rows) > 0
		return foreseeable && !slices.ContainsFunc(st.Set, t.Table.IsKey)
	case plan.UpsertReturning:
		return st.Conflict == sqlparse.Skip || !t.Table.Partitioned && len(s.Conflicts) > 0 && len(s.Conflicts) <= SearchesPerQuery &&
			!slices.ContainsFunc(s.Conflicts, func(c plan.Conflict) bool { return c.Inexact != nil })
	}
	return false
}

// fits keeps the DELETEs of a table with cascades in a segment of their own.
func (g *Segment) fits(s *Step) bool {
	if len(g.Steps) == 0 {
		return true
	}
	first := g.Steps[0]
	return first.Cascades() == s.Cascades() && (!s.Cascades() || first.Targets[0].Table == s.Targets[0].Table)
}

// Prepare has each table checked once.
func (g *Segment) Prepare() {
	needs := map[*schema.Table]meta.Need{}
	for _, s := range g.Steps {
		for _, t := range s.Targets {
			if need := meta.NeedOf(t.Table, t.Updated() == nil, t.Updated()); need > needs[t.Table] {
				needs[t.Table] = need
				s.verify(t)
			}
		}
	}
}

// allowRewind precedes work after which the statements may have to run one by one.
func (g *Segment) allowRewind(ctx context.Context) (err error) {
	if g.Savepoint == nil && !g.State.Restartable() {
		g.Savepoint, err = g.Mark(ctx, segmentSavepoint)
	}
	return err
}

// Run returns the results of the statements up to an error. Changed says whether they were sent.
func (g *Segment) Run(ctx context.Context) ([]session.Result, error) {
	if err := g.Session.Flush(ctx); err != nil {
		return nil, err
	}
	if g.Steps[0].Cascades() {
		return g.runCascading(ctx)
	}
	return g.run(ctx)
}

// Finish follows a Run whose answers stand.
func (g *Segment) Finish(ctx context.Context) error {
	if err := g.Unseen.Check(ctx, g.Session); err != nil || g.Savepoint == nil {
		return err
	}
	return g.Savepoint.Release(ctx)
}
