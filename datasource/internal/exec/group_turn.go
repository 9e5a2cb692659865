package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
)

// rowKeys collects the rows of several statements, each in the mode that its statement needs.
type rowKeys map[lockMode]*image.Locks

type lockMode struct {
	shared bool
	group  string
}

func (k rowKeys) add(ctx context.Context, s *step, rows image.Image) {
	var mode lockMode
	table := s.Targets[0].Table
	if debits, _ := s.Debit(); debits && s.mayShare(ctx) {
		mode = lockMode{true, counter.Group(table)}
	}
	if k[mode] == nil {
		k[mode] = new(s.journal.source.EmptyLocks)
	}
	_ = k[mode].Add(table, rows) // recording reports it, if there is such a row
}

func (k rowKeys) lockKey() lockKey {
	var shared []groupKey
	var exclusive string
	for mode, rows := range k {
		if mode.shared {
			shared = append(shared, groupKey{mode.group, rows.String()})
		} else {
			exclusive = rows.String()
		}
	}
	return keyOf(shared, exclusive)
}

// queue is queueBefore for all statements at once.
func (g *group) queue(ctx context.Context) error {
	l := &g.tx.locker
	if !l.queues || g.tx.implicit {
		return nil
	}
	g.matched = rowKeys{}
	keys, err := g.foresee(ctx)
	switch {
	case err != nil || keys.text == "":
		return err
	case l.canLetGo():
		return l.tryReserve(ctx, keys)
	}
	return l.queue(ctx, keys)
}

// foresee names the rows that the statements will meet. It reads those that they do not give by key, without locks.
func (g *group) foresee(ctx context.Context) (lockKey, error) {
	keys := rowKeys{}
	var peeking []*step
	var peeks []Command
	for _, s := range g.steps {
		if !s.touchesRows() {
			continue
		}
		known := s.KnownRows()
		if keys.add(ctx, s, known); len(known.Rows) > 0 && len(s.Conflicts) <= len(s.Statement.Rows) {
			continue
		}
		columns := rowread.KeyColumns(s.Targets[0].Table)
		if query := peekQuery(s, s.Targets[0], columns); query.SQL != "" {
			peeking, peeks = append(peeking, s), append(peeks, Command{Statement: query, Extra: len(columns)})
		}
	}
	answers, err := g.read(ctx, peeks)
	for i, answer := range answers {
		s, table := peeking[i], peeking[i].Targets[0].Table
		if rows, err := s.rows.Decode(table, rowread.KeyColumns(table), answer.Extra, 0); err == nil { // they are only a hint
			keys.add(ctx, s, rows)
		}
	}
	return keys.lockKey(), err
}

// noteMatched follows the recording of a statement.
func (g *group) noteMatched(ctx context.Context, s *step, rows image.Image) {
	if g.matched != nil && s.touchesRows() {
		g.matched.add(ctx, s, rows)
	}
}

// settleTurn follows the statements. A first group reserves all that it has changed, and unmatched rows are released.
func (g *group) settleTurn(ctx context.Context) error {
	t, l := g.tx, &g.tx.locker
	matched := g.matched.lockKey()
	if l.triesFirst() && slices.ContainsFunc(g.steps, (*step).touchesRows) {
		matched = t.journal.lockKey()
		if err := l.tryReserve(ctx, matched); err != nil {
			return err
		}
		if err := l.confirmTurn(ctx, matched); err != nil {
			return err
		}
	}
	if g.hasGrants() && slices.ContainsFunc(l.grants[g.granted:], func(own grant) bool { return !matched.covers(own.keys) }) {
		l.replaceGrants(ctx, g.granted, grant{keys: matched, savepoints: len(t.journal.savepoints)})
	}
	return nil
}

func (g *group) hasGrants() bool { return !g.tx.implicit && g.granted < len(g.tx.locker.grants) }

// unreserve follows takeBack, since each statement will queue by itself.
func (g *group) unreserve(ctx context.Context) {
	switch l := &g.tx.locker; {
	case !g.hasGrants():
	case l.canLetGo():
		l.release()
	default:
		l.replaceGrants(ctx, g.granted)
	}
}
