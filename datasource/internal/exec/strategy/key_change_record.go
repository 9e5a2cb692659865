package strategy

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
)

// rowPairs holds two versions of the same rows, in the same order.
type rowPairs struct{ before, after image.Image }

// pairedRows holds the rows of an UPDATE that changes primary keys, before and after it.
type pairedRows struct {
	// moved holds the rows that have another key now, and kept holds the others.
	moved, kept rowPairs
}

// readMoved reads the rows of b after the statement by their predicted keys. It fails unless each row is where it was
// predicted to be.
func readMoved(ctx context.Context, s *Step, b beforeImage) (pairedRows, error) {
	after, err := readAfter(ctx, s, b.Table, b.keyChange.newKeys)
	if err != nil {
		return pairedRows{}, err
	}
	atOldKeys, err := readAfter(ctx, s, b.Table, b.rows)
	if err != nil {
		return pairedRows{}, err
	}
	unmoved, err := withoutRows(b.Table, atOldKeys, after)
	if err != nil {
		return pairedRows{}, err
	}
	rows, ok := pairRows(b, after)
	if !ok || len(after.Rows) != len(b.rows.Rows) || len(unmoved.Rows) > 0 {
		return rows, fmt.Errorf("%w: table %s: the statement gave its rows other keys than were computed beforehand", plan.ErrPrimaryKeyChanged, b.Table.Name)
	}
	return rows, nil
}

// pairReturned pairs the rows that the statement has returned with those of b.
func pairReturned(b beforeImage, returned image.Image) (pairedRows, error) {
	rows, ok := pairRows(b, returned)
	if !ok {
		return rows, journal.RowsMoved(b.Table, "the statement gave rows other keys than were computed beforehand")
	}
	return rows, nil
}

// pairRows finds the old version of each row of after, by its predicted key. ok is false if a row has none.
func pairRows(b beforeImage, after image.Image) (rows pairedRows, ok bool) {
	byNewKey := make(map[string]image.Row, len(b.rows.Rows))
	for i, key := range b.keyChange.newKeys.Rows {
		byNewKey[image.KeyID(b.Table, key)] = b.rows.Rows[i]
	}
	for _, row := range after.Rows {
		id := image.KeyID(b.Table, row)
		old := byNewKey[id]
		if len(b.rows.Rows) == 1 && len(after.Rows) == 1 { // The prediction may be missing, or spell the key differently.
			old = b.rows.Rows[0]
		}
		if old == nil {
			return rows, false
		}
		pairs := &rows.moved
		if image.KeyID(b.Table, old) == id {
			pairs = &rows.kept
		}
		pairs.before.Rows = append(pairs.before.Rows, old)
		pairs.after.Rows = append(pairs.after.Rows, row)
	}
	return rows, true
}

// recordKeyChange records the cascade of b, and then its own rows, which a rollback must restore first.
func recordKeyChange(ctx context.Context, s *Step, b beforeImage, rows pairedRows) error {
	if err := b.cascade.recordRows(ctx); err != nil {
		return err
	}
	return recordPairs(ctx, s, b, rows)
}

// recordPairs does the work of recordKeyChange after the old rows of the cascade have been recorded.
func recordPairs(ctx context.Context, s *Step, b beforeImage, rows pairedRows) error {
	if err := b.cascade.recordNewKeys(ctx, rows.moved.after, rows.kept.after); err != nil {
		return err
	}
	if err := s.recorder.Record(b.Table, rows.kept.before, rows.kept.after); err != nil {
		return err
	}
	return s.recorder.RecordKeyChange(b.Table, rows.moved.before, rows.moved.after)
}
