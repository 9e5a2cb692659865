package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// read runs queries of AT ahead of the statements.
func (g *group) read(ctx context.Context, queries []Command) ([]Result, error) {
	if len(queries) == 0 {
		return nil, nil
	}
	if err := g.allowTakeBack(ctx); err != nil {
		return nil, err
	}
	if err := g.tx.conn.session.flush(ctx); err != nil {
		return nil, err
	}
	return g.batcher.RunBatch(ctx, queries)
}

// beforeQuery reads and locks the rows that the statement will change. It is empty if the statement's result suffices.
func (s *step) beforeQuery() Command {
	switch {
	case s.Strategy == plan.PipelinedImage, s.Strategy == plan.ImageReturning:
		columns := image.Columns(s.Targets[0].Table)
		return Command{Statement: s.Locking(s.Targets[0], columns), Extra: len(columns)}
	case s.Strategy == plan.UpsertReturning && s.Statement.Conflict == sqlparse.Change:
		columns := image.Columns(s.Targets[0].Table)
		query := conflictQuery(s, s.Conflicts, s.dialect.SelectList("", columns), s.dialect.ForUpdate(dialect.LockValues, ""))
		return Command{Statement: query, Extra: len(columns)}
	}
	return Command{}
}

// send runs the statements, each directly behind its entry of before unless that is empty. It returns the rows of
// those queries, and the results up to an error.
func (g *group) send(ctx context.Context, before []Command) (old [][][]any, results []Result, err error) {
	var commands []Command
	for i, s := range g.steps {
		if before[i].SQL != "" {
			commands = append(commands, before[i])
		}
		switch s.Strategy {
		case plan.Direct:
			commands = append(commands, s.request.command(Buffer))
		case plan.KeylessReturning:
			commands = append(commands, s.returningKeyless())
		default:
			commands = append(commands, s.returningImages(s.Targets[0].Table))
		}
	}
	g.sent = true
	answers, err := g.batcher.RunBatch(ctx, commands)
	old = make([][][]any, len(g.steps))
	for i, s := range g.steps {
		if before[i].SQL != "" && len(answers) > 0 {
			old[i], answers = answers[0].Extra, answers[1:]
		}
		if len(answers) == 0 {
			break
		}
		r := answers[0]
		if r.Statement, r.Summary = s.Statement, affected(len(r.Extra)); s.Strategy != plan.Direct && !s.Statement.Returns {
			r.Rows = nil
		}
		results, answers = append(results, r), answers[1:]
	}
	return old, results, err
}

// run sends the statements with their before images, and records each as if it had run alone.
func (g *group) run(ctx context.Context) ([]Result, error) {
	before := make([]Command, len(g.steps))
	for i, s := range g.steps {
		if before[i] = s.beforeQuery(); before[i].SQL != "" && (s.Strategy != plan.PipelinedImage || s.isConditional()) {
			if err := g.allowTakeBack(ctx); err != nil { // a row may begin to match after its image
				return nil, err
			}
		}
	}
	old, results, err := g.send(ctx, before)
	if err != nil {
		return results, err
	}
	for i, s := range g.steps {
		if s.Strategy == plan.Direct {
			continue
		}
		g.startRecording(ctx, s)
		if err := g.record(ctx, s, old[i], results[i].Extra); err != nil {
			return results[:i], err
		}
		g.unchanged = append(g.unchanged, s.dependencies(ctx, nil)...)
	}
	return results, nil
}

// startRecording makes a statement the journal's current one.
func (g *group) startRecording(ctx context.Context, s *step) {
	j := s.journal
	j.debits, _ = s.Debit()
	j.shares, j.targets, j.settings, j.recent = j.debits && s.mayShare(ctx), s.Targets, g.settings, nil
}

// record must not query the database, where later statements have run by now.
func (g *group) record(ctx context.Context, s *step, old, extra [][]any) error {
	table := s.Targets[0].Table
	if s.Strategy == plan.KeylessReturning {
		_, err := s.recordKeyless(extra)
		return err
	}
	was, err := s.rows.Decode(table, image.Columns(table), old, 0)
	if err != nil {
		return err
	}
	s.met = was
	b := before{Target: s.Targets[0], rows: was, cascade: &cascade{step: s}}
	returned, err := s.decodeReturned(&b, extra)
	if err != nil {
		return err
	}
	if g.noteMatched(ctx, s, returned); s.Strategy != plan.UpsertReturning {
		return recordReturned(ctx, s, b, returned)
	}
	// The other conflicting rows have stayed as they were, unless one got another key. The count shows that too.
	if was, _, err = image.Split(table, was, returned); err != nil {
		return err
	}
	if len(was.Rows) != countUpdated(extra) {
		return rowsMoved(table, "the INSERT changed a row that it did not meet before")
	}
	_, err = recordUpsert(ctx, s, was, returned, returned)
	return err
}

// runCascading images and records the DELETEs of one table as one statement, so that its foreign keys are walked once.
func (g *group) runCascading(ctx context.Context) ([]Result, error) {
	s, queries := g.steps[0], make([]Command, len(g.steps))
	for i, each := range g.steps {
		queries[i] = each.beforeQuery()
	}
	g.startRecording(ctx, s)
	b := before{Target: s.Targets[0]}
	answers, err := g.read(ctx, queries)
	if err == nil {
		b.rows, err = s.rows.Decode(b.Table, image.Columns(b.Table), allExtra(answers), 0)
	}
	if err == nil {
		b.rows, err = distinct(b.Table, b.rows)
	}
	if err == nil {
		b.cascade, err = findCascade(ctx, s, b.Target, b.rows)
	}
	if err != nil {
		return nil, err
	}
	// One statement may then change the rows of another, or need the checks for triggers and row-level security.
	if c := b.cascade; c.nested || c.selfUpdates || slices.ContainsFunc(c.sets, func(set rowSet) bool {
		return len(set.table.Triggers) > 0 || set.table.Policies ||
			slices.ContainsFunc(set.table.References, func(key schema.Reference) bool { return key.Policies })
	}) {
		return nil, errOneByOne
	}
	_, results, err := g.send(ctx, make([]Command, len(g.steps)))
	if err != nil {
		return results, err
	}
	gone, err := s.decodeReturned(&b, allExtra(results))
	if err == nil {
		g.noteMatched(ctx, s, gone)
		err = recordReturned(ctx, s, b, gone)
	}
	if err != nil {
		return nil, err
	}
	for i, each := range g.steps {
		g.unchanged = append(g.unchanged, each.unchangedIn(each.Targets[0], len(results[i].Extra))...)
	}
	return results, nil
}

func allExtra(results []Result) (rows [][]any) {
	for _, r := range results {
		rows = append(rows, r.Extra...)
	}
	return rows
}
