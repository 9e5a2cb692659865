package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// tally counts the rows of an upsert's images: all before and after it, and those that it changed and made.
type tally struct{ before, after, changed, made int }

// difference sorts the rows of two images by what has become of them.
type difference struct {
	// was and is are the same rows, whose values differ.
	gone, made, was, is, same image.Image
}

func compare(table *schema.Table, before, after image.Image) (d difference, err error) {
	var kept image.Image
	kept, d.made, err = image.Split(table, after, before)
	if err != nil {
		return d, err
	}
	d.was, d.is, err = image.Altered(table, before, kept)
	if err != nil {
		return d, err
	}
	d.gone, err = without(table, before, after)
	if err != nil {
		return d, err
	}
	d.same, err = without(table, kept, d.is)
	return d, err
}

// recordUpsert records an upsert as deletions, updates and insertions. Rows among assigned are locked even if they have
// stayed as they were.
func recordUpsert(ctx context.Context, s *Step, before, after, assigned image.Image) (n tally, err error) {
	table := s.Targets[0].Table
	st := s.Targets[0].Statement
	none := image.Image{}
	if st.Conflict == sqlparse.Change {
		after, err = withMissed(ctx, s, table, before, after)
		if err != nil {
			return n, err
		}
	}
	d, err := compare(table, before, after)
	if err != nil {
		return n, err
	}
	n = tally{before: len(before.Rows), after: len(after.Rows), made: len(d.made.Rows)}
	switch st.Conflict {
	case sqlparse.Skip:
		return n, s.recorder.Record(table, none, d.made)
	case sqlparse.Replace:
		err = sortReplaced(ctx, s, table, before, &d)
	default:
		// Rows that seem gone have their keys spelled otherwise, which no UPDATE gives back. They count as replaced.
		n.changed = len(d.is.Rows) + len(d.gone.Rows)
		n.made = n.made - len(d.gone.Rows)
		if len(d.gone.Rows) > 0 && len(table.References) > 0 && s.caps.ReturnsImages {
			err = fmt.Errorf("%w: table %s: an INSERT that updates wrote the key of a row another way, and other rows may refer to it",
				plan.ErrPrimaryKeyChanged, table.Name)
		}
		if !slices.ContainsFunc(st.SetTo, func(v sqlparse.Value) bool { return v.Kind != sqlparse.ValueSame }) {
			assigned = none // "id = id" is an idiom for skipping
		}
	}
	if err == nil {
		d.same, _, err = image.Split(table, d.same, assigned)
	}
	changes := [][2]image.Image{{d.same, d.same}, {d.gone, none}, {d.was, d.is}, {none, d.made}}
	if cascadesToItself(table) { // a rollback, which begins at the end, must delete no row that a changed one refers to
		slices.Reverse(changes[2:])
	}
	for i := 0; i < len(changes) && err == nil; i++ {
		err = s.recorder.Record(table, changes[i][0], changes[i][1])
	}
	return n, err
}

// withMissed adds the conflicting rows that after lacks, as they have lost the values by which they were found.
func withMissed(ctx context.Context, s *Step, table *schema.Table, before, after image.Image) (image.Image, error) {
	missed, err := without(table, before, after)
	if err != nil {
		return after, err
	}
	found, err := readAfter(ctx, s, table, missed)
	if err == nil && len(found.Rows) != len(missed.Rows) {
		err = fmt.Errorf("%w: table %s: an INSERT that updates gave a row another key", plan.ErrPrimaryKeyChanged, table.Name)
	}
	after.Rows = slices.Concat(after.Rows, found.Rows)
	return after, err
}

// sortReplaced records replaced rows as deleted and inserted, unless rows may refer to them and an UPDATE can undo it.
func sortReplaced(ctx context.Context, s *Step, table *schema.Table, before image.Image, d *difference) error {
	swaps := maySwap(table, d.was, d.is)
	if s.caps.ReplaceKeepsReferences && (swaps || len(d.gone.Rows) > 0) {
		if keys, err := s.references().Referenced(ctx, table, before, table.References); err != nil {
			return err
		} else if len(keys) > 0 {
			return sqlparse.Refuse("a REPLACE that takes a unique value from another row of table "+table.Name+", while rows refer to these",
				"use UPDATE, or INSERT … ON DUPLICATE KEY UPDATE")
		}
	}
	inherits, err := inheritsReferences(ctx, s, table, *d)
	if err != nil {
		return err
	}
	if swaps || inherits || len(table.References) == 0 {
		d.gone.Rows = append(d.was.Rows, d.gone.Rows...)
		d.made.Rows = append(d.is.Rows, d.made.Rows...)
		d.was.Rows = nil
		d.is.Rows = nil
	}
	return nil
}

// inheritsReferences reports whether rows that referred to a deleted row refer to the new values of a replaced one. An
// UPDATE of that one would change them too.
func inheritsReferences(ctx context.Context, s *Step, table *schema.Table, d difference) (bool, error) {
	if len(d.gone.Rows) == 0 {
		return false, nil
	}
	keys := slices.DeleteFunc(slices.Clone(table.References), func(key schema.Reference) bool {
		return key.OnUpdate == schema.NoAction || !differ(d.was, d.is, key.To)
	})
	keys, err := s.references().Referenced(ctx, table, d.is, keys)
	return len(keys) > 0, err
}

// maySwap reports whether several rows got other unique values: those of each other, perhaps, which no UPDATE could give back.
func maySwap(table *schema.Table, was, is image.Image) bool {
	moved := 0
	for i, row := range was.Rows {
		if slices.ContainsFunc(row, func(f image.Field) bool {
			now, _ := is.Rows[i].Field(f.Name)
			return table.IsUnique(f.Name) && now.Value != nil && !image.Equal(f.Value, now.Value)
		}) {
			moved++
		}
	}
	return moved > 1
}

// cascadesToItself reports whether rows of a table refer to others of it by their primary key, and are deleted or changed when those are deleted.
func cascadesToItself(table *schema.Table) bool {
	return slices.ContainsFunc(table.References, func(k schema.Reference) bool {
		return k.OnDelete != schema.NoAction && k.Table == table.Name && (k.Schema == "" || k.Schema == table.Schema) &&
			!slices.ContainsFunc(k.To, func(column string) bool { return !table.IsKey(column) })
	})
}
