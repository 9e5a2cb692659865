package exec

import (
	"cmp"
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// largeGroup is the size from which a group is worth a savepoint even after maxSubtransactions.
const largeGroup = 32

// errOneByOne means that the statements of a group turn out to need their own strategies.
var errOneByOne = errors.New("the statements cannot run together")

// group is one attempt at consecutive statements of a batch. They share a reservation, a schema check and a round trip.
type group struct {
	tx      *Tx
	batcher Batcher
	steps   []*step
	// settings are those of journal.settings for all of its tables.
	settings map[uint32]map[string]string
	// granted, entries and size are the transaction's grants and its journal before the group.
	granted, entries, size int
	// matched are the existing rows that the statements have changed.
	matched rowKeys
	// unchanged are the rows that they name and have left as they were.
	unchanged []*dependency
	// sent means that the statements may have run.
	hasSavepoint, sent bool
}

// executeGroup runs as many leading statements together as it can, and returns their results up to an error. Or it
// runs none, and says how many must run one by one instead. That also puts an error of AT's own queries at its statement.
func (t *Tx) executeGroup(ctx context.Context, batch []Request) (results []Result, oneByOne int, err error) {
	c, l := t.conn, &t.locker
	batcher, ok := c.session.driver.(Batcher)
	if !ok || !c.source.Pipelining || len(batch) == 1 || t.rollbackOnly != nil {
		return nil, 1, nil
	}
	l.startStatement(new(sqlparse.Statement))
	t.answers.start(t, batch[0].SQL)
	for replans, granted := 0, len(l.grants); ; {
		g := &group{tx: t, batcher: batcher, granted: granted, entries: len(t.journal.entries), size: t.journal.size}
		if err = g.plan(ctx, batch); err == nil {
			if len(g.steps) < 2 || len(g.steps) < largeGroup && t.groupSavepoints >= maxSubtransactions {
				return nil, max(len(g.steps), 1), nil
			}
			results, err = g.execute(ctx)
		}
		if c.session.checks = nil; err == nil {
			t.used = true
			return results, 0, nil
		}
		if errors.Is(err, errStartOver) {
			return nil, 0, err
		}
		t.fail(err, g.sent)
		switch taken, _ := errors.AsType[*takenRows](err); {
		case taken != nil && !t.implicit:
			results, err = nil, t.restart(func() error { return l.queue(ctx, taken.keys) })
		case c.dialect.Classify(err).Is(dialect.Deadlock) && l.mayRetry():
			results, err = nil, t.restart(func() error { return nil })
		case g.sent && !isAny(err, ErrRowsMoved, errOutdated), !g.takeBack(ctx):
			g.invalidateSuspects(err)
		case errors.Is(err, errSchemaChanged) && replans < maxReplans:
			replans, err = replans+1, nil
		default:
			g.unreserve(ctx)
			return nil, max(len(g.steps), 1), nil
		}
		if err != nil {
			t.used = true
			return results, 0, err
		}
	}
}

func (g *group) execute(ctx context.Context) (results []Result, err error) {
	t := g.tx
	g.verify()
	if err := g.queue(ctx); err != nil {
		return nil, err
	}
	if err := t.conn.session.flush(ctx); err != nil {
		return nil, err
	}
	if g.steps[0].cascades() {
		results, err = g.runCascading(ctx)
	} else {
		results, err = g.run(ctx)
	}
	if err != nil {
		return g.checkFailure(ctx, results, err)
	}
	if err := g.tx.answers.checkGroup(ctx, g, g.unchanged, nil); err != nil {
		return nil, err
	}
	if err = t.guard.check(ctx, t.conn); err == nil && g.hasSavepoint {
		_, err = t.conn.session.Exec(ctx, "RELEASE SAVEPOINT qiao_group")
	}
	if err == nil {
		err = g.settleTurn(ctx)
	}
	if err != nil {
		return nil, err
	}
	return results, nil
}

// checkFailure checks the answer of the statement behind results, which has failed with err.
func (g *group) checkFailure(ctx context.Context, results []Result, err error) ([]Result, error) {
	if !g.sent || len(results) == len(g.steps) {
		return results, err
	}
	failed := g.steps[len(results)]
	failed.journal.recent = nil
	return results, g.tx.answers.checkGroup(ctx, g, failed.dependencies(ctx, err), err)
}

// verify has each table checked once.
func (g *group) verify() {
	needs := map[*schema.Table]meta.Need{}
	for _, s := range g.steps {
		for _, t := range s.Targets {
			if need := meta.NeedOf(t.Table, t.Updated() == nil, t.Updated()); need > needs[t.Table] {
				needs[t.Table] = need
				s.verify(t)
			}
		}
	}
}

// allowTakeBack precedes work after which the group may have to run one by one.
func (g *group) allowTakeBack(ctx context.Context) error {
	if g.hasSavepoint || g.tx.restartable() {
		return nil
	}
	_, err := g.tx.conn.session.Exec(ctx, "SAVEPOINT qiao_group")
	g.hasSavepoint = err == nil
	g.tx.groupSavepoints++
	return err
}

// takeBack follows Tx.fail, and reports whether the transaction is as before the group again.
func (g *group) takeBack(ctx context.Context) bool {
	switch t := g.tx; {
	case g.hasSavepoint:
		for _, statement := range []string{"ROLLBACK TO SAVEPOINT qiao_group", "RELEASE SAVEPOINT qiao_group"} {
			if _, err := t.conn.session.Exec(ctx, statement); err != nil {
				t.rollbackOnly = cmp.Or(t.rollbackOnly, err)
				return false
			}
		}
		t.rollbackOnly, t.recoverable = nil, false
		t.journal.entries, t.journal.size = t.journal.entries[:g.entries], g.size
	case t.rollbackOnly != nil:
		return t.restartable() && t.restart(func() error { return nil }) == nil
	}
	return true
}

// invalidateSuspects has the next transaction read the tables again if a stale cache could explain err.
func (g *group) invalidateSuspects(err error) {
	for _, s := range g.steps {
		if s.suspectsSchema(err) {
			for _, name := range s.names {
				s.dialect.Tables().Invalidate(name.Schema, name.Table)
			}
		}
	}
}
