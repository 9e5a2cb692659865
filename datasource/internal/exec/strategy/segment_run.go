package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A Segment is a run of consecutive statements in a pgx batch, and each Step is one
// of them. This file sends them in one round trip, and records their images: the
// changed rows before and after, which a rollback needs. AT adds hidden columns to
// each statement's RETURNING clause, and their values arrive in a result's Extra.
// Where RETURNING cannot give the old values, a query for them goes directly before
// the statement.

// runQueries runs AT's own queries as one batch, before the segment's statements are sent.
func (g *Segment) runQueries(ctx context.Context, queries []session.Command) ([]session.Result, error) {
	if len(queries) == 0 {
		return nil, nil
	}
	if err := g.allowRewind(ctx); err != nil {
		return nil, err
	}
	if err := g.Session.Flush(ctx); err != nil {
		return nil, err
	}
	return g.batcher.RunBatch(ctx, queries)
}

// beforeQuery builds the query that reads and locks the rows that the statement will change. It returns an empty
// command if the statement's own result provides all images.
func (s *Step) beforeQuery() session.Command {
	switch {
	case s.Strategy == plan.PipelinedImage, s.Strategy == plan.ImageReturning:
		columns := image.SharedColumns(s.Targets[0].Table)
		return session.Command{Statement: s.Locking(s.Targets[0], columns), Extra: len(columns)}
	case s.Strategy == plan.UpsertReturning && s.Statement.Conflict == sqlparse.Change:
		columns := image.SharedColumns(s.Targets[0].Table)
		query := conflictQuery(s, s.Conflicts, s.dialect.SelectList("", columns), s.dialect.ForUpdate(dialect.LockValues, ""))
		return session.Command{Statement: query, Extra: len(columns)}
	}
	return session.Command{}
}

// send runs all statements in one batch. If imageQueries[i] is not empty, that query runs directly before statement i,
// and its rows are returned in oldRows[i]. After an error, results covers only the statements before the failure.
func (g *Segment) send(ctx context.Context, imageQueries []session.Command) (oldRows [][][]any, results []session.Result, err error) {
	var commands []session.Command
	for i, s := range g.Steps {
		if imageQueries[i].SQL != "" {
			commands = append(commands, imageQueries[i])
		}
		switch s.Strategy {
		case plan.Direct:
			commands = append(commands, s.Request.Command(session.Buffer))
		case plan.KeylessReturning:
			commands = append(commands, s.returningKeyless())
		default:
			commands = append(commands, s.returningImages(s.Targets[0].Table))
		}
	}

	g.Changed = true
	answers, err := g.batcher.RunBatch(ctx, commands)

	// Assign the answers to their statements. After an error, they end at the command that failed.
	oldRows = make([][][]any, len(g.Steps))
	for i, s := range g.Steps {
		if imageQueries[i].SQL != "" && len(answers) > 0 {
			oldRows[i] = answers[0].Extra
			answers = answers[1:]
		}
		if len(answers) == 0 {
			break
		}
		r := answers[0]
		r.Statement = s.Statement
		r.Summary = session.Affected(len(r.Extra))
		if s.Strategy != plan.Direct && !s.Statement.Returns {
			r.Rows = nil
		}
		results = append(results, r)
		answers = answers[1:]
	}
	return oldRows, results, err
}

// run sends the statements with their before image queries, and records each statement as if it had run alone.
func (g *Segment) run(ctx context.Context) ([]session.Result, error) {
	imageQueries := make([]session.Command, len(g.Steps))
	for i, s := range g.Steps {
		imageQueries[i] = s.beforeQuery()
		mayMeetLateRows := imageQueries[i].SQL != "" && (s.Strategy != plan.PipelinedImage || s.isConditional())
		if mayMeetLateRows {
			// A row may start to match after the image is read, which requires a
			// rollback. So set a savepoint if one is needed.
			if err := g.allowRewind(ctx); err != nil {
				return nil, err
			}
		}
	}

	oldRows, results, err := g.send(ctx, imageQueries)
	if err != nil {
		return results, err
	}
	for i, s := range g.Steps {
		if s.Strategy == plan.Direct {
			continue
		}
		g.startRecording(ctx, s)
		if err := g.record(ctx, s, oldRows[i], results[i].Extra); err != nil {
			return results[:i], err
		}
	}
	return results, nil
}

// startRecording sets up the recorder of a statement. Step.Prepare normally does this, but it is not called for
// statements in a segment.
func (g *Segment) startRecording(ctx context.Context, s *Step) {
	s.recorder.Debit = s.debitMode(ctx)
	s.recorder.Targets = s.Targets
	s.recorder.Path = g.Session.Path()
	s.recorder.Settings = g.settings
}

// record records one statement, given the raw rows of its before image (oldValues) and of AT's RETURNING columns
// (extra). It must not query the transaction's rows, because the later statements have already run.
func (g *Segment) record(ctx context.Context, s *Step, oldValues, extra [][]any) error {
	table := s.Targets[0].Table
	if s.Strategy == plan.KeylessReturning {
		_, err := s.recordKeyless(extra)
		return err
	}
	oldRows, err := s.Reader.Decode(table, image.SharedColumns(table), oldValues, 0 /* offset */)
	if err != nil {
		return err
	}
	s.Met = oldRows
	b := beforeImage{Target: s.Targets[0], rows: oldRows, cascade: &cascade{step: s}}
	returned, err := s.decodeReturned(&b, extra)
	if err != nil {
		return err
	}
	g.matched[s] = returned
	if s.Strategy != plan.UpsertReturning {
		return recordReturned(ctx, s, b, returned)
	}

	// Keep only the conflicting rows that the upsert returned. The others are unchanged, unless one of them got a new
	// primary key. The comparison of counts below detects that case too.
	oldRows, _, err = image.Split(table, oldRows, returned)
	if err != nil {
		return err
	}
	if len(oldRows.Rows) != countUpdated(extra) {
		return journal.RowsMoved(table, "the INSERT changed a row that it did not meet before")
	}
	_, err = recordUpsert(ctx, s, oldRows, returned, returned)
	return err
}

// runCascading runs a segment of DELETEs from one table to which foreign keys with
// actions refer. It reads and records their rows as if they were a single statement,
// so that the foreign keys are followed only once. The rows that those actions may
// change are called the cascade.
func (g *Segment) runCascading(ctx context.Context) ([]session.Result, error) {
	s := g.Steps[0]
	queries := make([]session.Command, len(g.Steps))
	for i, step := range g.Steps {
		queries[i] = step.beforeQuery()
	}
	g.startRecording(ctx, s)
	b, err := g.readCombinedBefore(ctx, queries)
	if err != nil {
		return nil, err
	}
	if !b.cascade.fitsSegment() {
		return nil, errOneByOne
	}

	noImageQueries := make([]session.Command, len(g.Steps))
	_, results, err := g.send(ctx, noImageQueries)
	if err != nil {
		return results, err
	}

	deleted, err := s.decodeReturned(&b, allExtra(results))
	if err != nil {
		return nil, err
	}
	g.matched[s] = deleted
	if err := recordReturned(ctx, s, b, deleted); err != nil {
		return nil, err
	}
	for i, step := range g.Steps {
		step.foundPerTarget = []int{len(results[i].Extra)}
	}
	return results, nil
}

// readCombinedBefore runs the before image queries of a segment of DELETEs, and returns their rows as one image,
// together with its cascade.
func (g *Segment) readCombinedBefore(ctx context.Context, queries []session.Command) (beforeImage, error) {
	s := g.Steps[0]
	b := beforeImage{Target: s.Targets[0]}
	answers, err := g.runQueries(ctx, queries)
	if err != nil {
		return b, err
	}
	b.rows, err = s.Reader.Decode(b.Table, image.SharedColumns(b.Table), allExtra(answers), 0)
	if err != nil {
		return b, err
	}
	b.rows, err = distinct(b.Table, b.rows)
	if err != nil {
		return b, err
	}
	b.cascade, err = findCascade(ctx, s, b.Target, b.rows)
	return b, err
}

// fitsSegment reports whether the DELETEs that cause the cascade can run together.
func (c *cascade) fitsSegment() bool {
	if c.deletesOwnRows || c.selfUpdates { // one statement may change the rows of another
		return false
	}
	// A segment cannot run the checks for triggers and row-level security.
	leadsToPolicies := func(key schema.Reference) bool { return key.Policies }
	for _, set := range c.sets {
		if len(set.table.Triggers) > 0 || set.table.Policies || slices.ContainsFunc(set.table.References, leadsToPolicies) {
			return false
		}
	}
	return true
}

// allExtra returns the values of AT's added columns for the rows of all results.
func allExtra(results []session.Result) (rows [][]any) {
	for _, r := range results {
		rows = append(rows, r.Extra...)
	}
	return rows
}
