package repairsql

import (
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/rowdiff"
)

// This file builds the statements of a repair script. An AT rollback stops if
// another writer has changed one of its rows. The script first sets that change
// aside, so that the rollback can succeed, and afterwards reapplies the change.
//
// Each changed column has three values: Before the branch, After the branch, and as
// Found by the rollback. For example, a branch changed a balance from 100 to 90, and
// another writer left 95. Setting the change aside writes 90, and the rollback
// restores 100. If the operator declares the column an amount, reapplying adds the
// difference of 5, which gives 105. As a plain value, the column is set to 95.
//
// In a rowdiff.ChangedRow, Change is the kind of the other writer's change, and
// Created means that the row did not exist before the branch. If a change cannot be
// expressed safely, the functions set q.failed, and the row is left to the operator.
//
// Every statement that this file builds ends in a WHERE clause, so that the script
// can append further conditions.

// columnChange describes the update of one column. It replaces the value from with the value to. If add is set, it instead
// adds that amount to the column's current value.
type columnChange struct {
	column   string
	from, to rowdiff.ColumnValue
	add      string
}

// setAside returns the statement that removes the other writer's change, and so restores the row to the state in which
// the branch left it.
func (q *quoter) setAside(row *rowdiff.ChangedRow) string {
	var changes []columnChange
	for _, c := range row.Columns {
		changes = append(changes, columnChange{column: c.Name, from: c.Found, to: c.After})
	}
	switch {
	case row.Change == rowdiff.Deleted:
		return q.insert(row, changes)
	case row.Change == rowdiff.Inserted && !row.Created:
		return q.delete(row, changes)
	case row.Change == rowdiff.Updated && len(changes) > 0:
		return q.update(row, changes)
	}
	q.failed = true
	return ""
}

// reapplication is a statement that repeats the other writer's change after the rollback.
type reapplication struct {
	sql string
	// omitted lists the changed columns that the statement does not reapply. They are left to the operator.
	omitted []string
}

// reapply returns alternative statements that repeat the other writer's change after the rollback. Only the first
// statement that finds its row takes effect. Each statement has weaker conditions than the one before it, so that an
// amount is still applied when later writes have changed other columns.
func (q *quoter) reapply(row *rowdiff.ChangedRow, isAmount func(column string, required bool) bool) (alternatives []reapplication) {
	if row.Created { // The rollback deletes the row, so there is nothing to apply the change to.
		return nil
	}

	// Sort the changed columns into amounts, plain values and last-update timestamps.
	var amounts, values, timestamps []columnChange
	var valueNames []string
	for _, c := range row.Columns {
		value := columnChange{column: c.Name, from: c.Before, to: c.Found}
		// An update of an undeclared column that may be an amount makes isAmount ask
		// the operator to classify the column.
		amount := row.Change == rowdiff.Updated && c.Found.Type != rowdiff.Null && isAmount(c.Name, mayBeAmount(c))
		add, ok := addedAmount(c)
		switch {
		case amount && ok:
			amounts = append(amounts, columnChange{column: c.Name, from: c.Before, add: add})
		case amount && c.Before != c.After:
			// The value that was found includes the branch's change, so it cannot simply be restored.
			q.failed = true
		case c.Before == c.Found:
			// The rollback restores this value anyway.
		case row.Change == rowdiff.Updated && rowdiff.IsUpdateTime(c.Name):
			timestamps = append(timestamps, value)
		default:
			values = append(values, value)
			valueNames = append(valueNames, c.Name)
		}
	}

	if row.Change == rowdiff.Deleted {
		return []reapplication{{sql: q.delete(row, values)}}
	}
	if len(timestamps) > 0 {
		alternatives = append(alternatives, reapplication{sql: q.update(row, slices.Concat(amounts, values, timestamps))})
	}
	if len(values) > 0 {
		alternatives = append(alternatives, reapplication{sql: q.update(row, slices.Concat(amounts, values))})
	}
	if len(amounts) > 0 {
		alternatives = append(alternatives, reapplication{sql: q.update(row, amounts), omitted: valueNames})
	}
	return alternatives
}

// mayBeAmount reports whether the operator has to say if the column is an amount or
// a plain value. That is the case if its values After and Found look like numbers,
// and it either was a number Before or was changed by the branch. A text column may
// hold a number too.
func mayBeAmount(c rowdiff.ChangedColumn) bool {
	numeric := func(v rowdiff.ColumnValue) bool { return v.Type != rowdiff.Bytes && numberPattern.MatchString(v.Text) }
	return numeric(c.After) && numeric(c.Found) && (isNumber(c.Before) || c.Before != c.After)
}

// addedAmount returns the amount that the other writer added to a column. ok is false if SQL cannot add that amount again.
// A column that was NULL counts as zero.
func addedAmount(c rowdiff.ChangedColumn) (amount string, ok bool) {
	if !isNumber(c.Found) {
		return "", false
	}
	fromNull := c.Before.Type == rowdiff.Null
	switch {
	case fromNull && c.After.Type == rowdiff.Null:
		return difference(c.Found.Text, "0"), true
	case isNumber(c.After) && (fromNull || isNumber(c.Before)):
		return difference(c.Found.Text, c.After.Text), true
	}
	return "", false
}

// difference returns a - b without rounding. Both numbers must match numberPattern.
func difference(a, b string) string {
	x, _ := new(big.Rat).SetString(a)
	y, _ := new(big.Rat).SetString(b)
	digits, _ := x.Sub(x, y).FloatPrec()
	return x.FloatString(digits)
}

func (q *quoter) table(row *rowdiff.ChangedRow) string {
	if row.Schema == "" {
		return q.identifier(row.Table)
	}
	return q.identifier(row.Schema) + "." + q.identifier(row.Table)
}

// where returns a WHERE clause that matches the row by its key, but only if the changed columns still have their
// expected values.
func (q *quoter) where(row *rowdiff.ChangedRow, changes []columnChange) string {
	var conditions []string
	for _, k := range row.Key {
		conditions = append(conditions, q.identifier(k.Name)+" = "+q.literal(k.Value))
	}
	for _, c := range changes {
		if c.add == "" {
			conditions = append(conditions, q.equalsExactly(c.column, c.from))
		} else if c.from.Type != rowdiff.Null {
			conditions = append(conditions, q.identifier(c.column)+" IS NOT NULL")
		}
	}
	return " WHERE " + strings.Join(conditions, " AND ")
}

func (q *quoter) update(row *rowdiff.ChangedRow, changes []columnChange) string {
	var set []string
	for _, c := range changes {
		name := q.identifier(c.column)
		switch {
		case c.add == "":
			set = append(set, name+" = "+q.literal(c.to))
		case c.from.Type == rowdiff.Null:
			set = append(set, name+" = COALESCE("+name+", 0) + "+c.add)
		default:
			set = append(set, name+" = "+name+" + "+c.add)
		}
	}
	return "UPDATE " + q.table(row) + " SET " + strings.Join(set, ", ") + q.where(row, changes)
}

func (q *quoter) delete(row *rowdiff.ChangedRow, changes []columnChange) string {
	return "DELETE FROM " + q.table(row) + q.where(row, changes)
}

// insert returns a statement that inserts the row, unless a row with its key exists.
func (q *quoter) insert(row *rowdiff.ChangedRow, changes []columnChange) string {
	var names, values []string
	for _, k := range row.Key {
		names = append(names, q.identifier(k.Name))
		values = append(values, q.literal(k.Value))
	}
	for _, c := range changes {
		names = append(names, q.identifier(c.column))
		values = append(values, q.literal(c.to))
	}
	// The result is INSERT INTO table (names) SELECT values WHERE NOT EXISTS (SELECT
	// 1 FROM table WHERE key). %[1]s repeats the table, and %[6]s is the WHERE
	// clause for the key.
	return fmt.Sprintf("INSERT INTO %s (%s)%s SELECT %s%s WHERE NOT EXISTS (SELECT 1 FROM %[1]s%[6]s)",
		q.table(row), strings.Join(names, ", "), q.overriding, strings.Join(values, ", "), q.fromDual, q.where(row, nil))
}
