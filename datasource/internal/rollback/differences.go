package rollback

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/internal/rowdiff"
)

const (
	// reportBudget is the number of bytes available for the rows of a report. The remainder is reserved for its other
	// fields.
	reportBudget = rowdiff.MaxBytes - 200
	// A row that alone exceeds reportBudget is truncated to truncatedColumns columns, and each value to truncatedBytes
	// bytes.
	truncatedColumns = 8
	truncatedBytes   = 64
)

// rowVersions holds three versions of a row: before the branch, after the branch, and as the rollback found it. A
// version is nil if the row did not exist at that time.
type rowVersions struct {
	step                 *step
	key                  []image.Field
	before, after, found image.Row
}

// withDifferences attaches a report of the dirty rows to dirtyErr, so that an
// operator can repair them. Rows are dirty if another writer has changed them since
// phase one. A step is the undo of one statement's change to one table, with the
// rows before and after it (its images). steps are the steps that have not been
// undone yet, and the last of them has caused the error.
func (tx *transaction) withDifferences(ctx context.Context, steps []*step, dirtyErr error) error {
	report := rowdiff.Differences{ID: rand.Text(), Dialect: tx.Dialect.ID().String(), Undone: errors.Is(dirtyErr, errUndone)}
	bytesLeft := reportBudget
	for _, v := range tx.dirtyRowVersions(ctx, steps) {
		row, differs := tx.describeDifference(v, reportBudget)
		if !differs {
			continue
		}
		if row.Size() > reportBudget {
			row, _ = tx.describeDifference(v, truncatedBytes)
			row.Columns = row.Columns[:min(len(row.Columns), truncatedColumns)]
			row.Manual = true // No repair SQL can be generated from truncated values.
		}
		bytesLeft -= row.Size()
		if bytesLeft < 0 {
			report.More = true
			break
		}
		report.Rows = append(report.Rows, row)
	}
	if len(report.Rows) == 0 {
		return dirtyErr
	}
	return &rowdiff.Error{Err: dirtyErr, Differences: report}
}

// dirtyRowVersions collects the rows of the dirty steps, and traces each row back to the start of the branch, so that one
// repair covers all statements.
//
// It stops at a debit (a change of a counter that is undone by adding the amount
// back), and at a step that a migration may have affected. Their images do not show
// which values the rollback expects. A later attempt reports the remaining rows.
func (tx *transaction) dirtyRowVersions(ctx context.Context, steps []*step) (all []*rowVersions) {
	seen := map[string]*rowVersions{}
	for _, s := range slices.Backward(steps) {
		if s.Extension == undo.Keyless || s.changedNothing() {
			continue
		}
		if s.Extension == undo.Debit || s.mismatchErr != nil {
			break
		}
		current, err := tx.lockRows(ctx, s)
		if err != nil {
			break
		}
		_, err = tx.alreadyUndone(ctx, s, current)
		dirty := errors.Is(err, ErrDirty)
		before := s.byKey(s.Before)
		after := s.byKey(s.After)
		found := s.byKey(current)
		// The latest step on a row gives its after and found versions. Each earlier
		// step then moves its before version further back.
		for _, row := range rowsOf(s.Entry).Rows {
			id, key := s.identify(row)
			v := seen[id]
			if v == nil {
				v = &rowVersions{step: s, key: key, before: after[id], after: after[id], found: found[id]}
				seen[id] = v
				if dirty {
					all = append(all, v)
				}
			}
			v.before = overlay(before[id], v.before)
		}
	}
	return all
}

// overlay completes the before image of a row, which has only the columns that its statement changed. The other columns
// are taken from later, a later version of the same row.
func overlay(before, later image.Row) image.Row {
	if before == nil {
		return nil
	}
	whole := slices.Clone(before)
	for _, f := range later {
		if _, changed := before.Field(f.Name); !changed {
			whole = append(whole, f)
		}
	}
	return whole
}

// identify returns a row's primary key, and an id made of the table name and that key.
func (s *step) identify(row image.Row) (id string, key []image.Field) {
	key, _ = row.Key(s.table) // cannot fail: the rows were read by this key
	id = s.table.FullName()
	for _, f := range key {
		id += strconv.Quote(image.KeyText(f.Value))
	}
	return id, key
}

// byKey indexes the rows of an image by the id that identify returns.
func (s *step) byKey(img image.Image) map[string]image.Row {
	rows := make(map[string]image.Row, len(img.Rows))
	for _, row := range img.Rows {
		id, _ := s.identify(row)
		rows[id] = row
	}
	return rows
}

// describeDifference compares the row as it was found with its after image, and returns the difference for the report. Values
// longer than limit bytes are truncated.
func (tx *transaction) describeDifference(v *rowVersions, limit int) (row rowdiff.ChangedRow, differs bool) {
	t := v.step.table
	row = rowdiff.ChangedRow{
		Schema: t.Schema, Table: t.Name, Change: rowdiff.Updated, Created: v.before == nil,
		Manual: len(v.step.retyped) > 0 || v.step.ChangesKey(),
	}
	switch {
	case v.after == nil && v.found == nil:
		return row, false
	case v.found == nil:
		row.Change = rowdiff.Deleted
	case v.after == nil:
		row.Change = rowdiff.Inserted
		// Deleting the row might take other rows along.
		row.Manual = row.Manual || len(t.References) > 0 || len(t.Hazards) > 0
	}
	for _, f := range v.key {
		c, _ := t.Column(f.Name)
		row.Key = append(row.Key, rowdiff.KeyColumn{Name: c.Name, Value: tx.reportValue(c, v.key, limit)})
	}
	for _, c := range t.Columns {
		if c.Generated || t.IsKey(c.Name) {
			continue
		}
		if row.Change == rowdiff.Updated && !tx.columnDiffers(v, c.Name) {
			continue
		}
		column := rowdiff.ChangedColumn{
			Name: c.Name, Before: tx.reportValue(c, v.before, limit), After: tx.reportValue(c, v.after, limit), Found: tx.reportValue(c, v.found, limit),
		}
		if column.After.Type == "" && column.Found.Type == "" { // the images lack this column
			row.Manual = row.Manual || !c.Stamped
			continue
		}
		row.Columns = append(row.Columns, column)
	}
	return row, row.Change != rowdiff.Updated || len(row.Columns) > 0
}

// columnDiffers reports whether the current value of a column differs from the after image, by the same rules as the
// rollback's own comparison.
func (tx *transaction) columnDiffers(v *rowVersions, name string) bool {
	f, imaged := v.after.Field(name)
	if !imaged {
		return false
	}
	expected := image.Image{Rows: []image.Row{append(slices.Clip(v.key), f)}}
	difference, _ := tx.compare(v.step, expected, image.Image{Rows: []image.Row{v.found}})
	return difference != nil
}

// reportValue formats a row's value in column c for a report. It truncates a value that is longer than limit bytes or is not
// valid UTF-8. It returns the zero value if the row lacks the column.
func (tx *transaction) reportValue(c schema.Column, row image.Row, limit int) (v rowdiff.ColumnValue) {
	f, ok := row.Field(c.Name)
	if !ok {
		return v
	}
	v.Type, v.Text = tx.valueText(c, f.Value, limit)
	_, isTimestamp := f.Value.(image.Timestamp)
	if isTimestamp && tx.restoration.EnterUTC != "" && tx.restoration.Zoned(c.DatabaseType) {
		v.Cut = !tx.inUTC // Cut marks a value as inexact. Outside of UTC, its time zone is unknown.
	}
	if len(v.Text) > limit || !utf8.ValidString(v.Text) {
		v.Text = strings.ToValidUTF8(v.Text[:min(len(v.Text), truncatedBytes)], "\ufffd")
		v.Cut = true
	}
	return v
}

// valueText returns the rowdiff type of a value, and its text.
func (tx *transaction) valueText(c schema.Column, value any, limit int) (kind, text string) {
	arg := image.Arg(tx.Dialect.ID(), c, value)
	base, _, _ := strings.Cut(c.DatabaseType, "(")
	switch v := value.(type) {
	case nil:
		return rowdiff.Null, ""
	case []byte:
		if slices.Contains(tx.restoration.BitTypes, base) {
			return rowdiff.Number, new(big.Int).SetBytes(v).String()
		}
		return rowdiff.Bytes, hex.EncodeToString(v[:min(len(v), max(limit, reportBudget))])
	case float32, float64:
		if f, ok := arg.(float64); ok && math.IsInf(f, 0) {
			return rowdiff.Float, fmt.Sprint(math.Copysign(9, f), "e999") // as SQLite writes it
		}
		return rowdiff.Float, fmt.Sprint(arg)
	case int32, int64, uint64, image.Decimal:
		return rowdiff.Number, fmt.Sprint(arg)
	case image.Moment:
		return rowdiff.Time, string(v.UTC)
	}
	if _, integer := arg.(int64); integer {
		return rowdiff.Number, fmt.Sprint(arg)
	}
	if slices.Contains(tx.restoration.TimeTypes, base) {
		return rowdiff.Time, fmt.Sprint(arg)
	}
	return rowdiff.Text, fmt.Sprint(arg)
}
