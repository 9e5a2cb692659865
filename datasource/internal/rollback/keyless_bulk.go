package rollback

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
)

const (
	// maxBulkRows is the maximum number of distinct rows in one bulk deletion.
	maxBulkRows = 10_000
	// maxBulkReadFactor is the maximum number of rows that a bulk deletion reads for each row that it looks for.
	maxBulkReadFactor = 4
)

// mergeKeyless merges the steps that insert into the same table without a key, so
// that they share their table scans. A step is the undo of one statement's change,
// and steps is in the order of the statements. mergeKeyless moves the rows to the
// last of these steps, which is undone first. The rows are thus deleted earlier than
// usual, so it only merges if no foreign key, trigger or policy can depend on them.
func mergeKeyless(steps []*step) {
	last := map[*schema.Table]*step{}
	sameName := func(a, b image.Field) bool { return a.Name == b.Name }
	for _, s := range steps {
		t := s.table
		switch {
		case t.Policies || slices.ContainsFunc(t.Triggers, func(r schema.Trigger) bool { return !r.Local }):
			// policies and triggers may read any table
			clear(last)
		case s.Extension == undo.Keyless && len(t.References) == 0 && len(s.After.Rows) > 0:
			earlier := last[t]
			if earlier != nil && slices.EqualFunc(earlier.After.Rows[0], s.After.Rows[0], sameName) {
				s.After.Rows = append(earlier.After.Rows, s.After.Rows...)
				earlier.After.Rows = nil
			}
			last[t] = s
		}
	}
}

// deleteInBulk undoes the INSERT of a large number of rows into a table without a
// key. Each element of all is a row with the number of its copies that remain to be
// deleted. deleteInBulk reads candidate rows and matches them in memory, because
// matching them in SQL would take a table scan for every few rows. It returns the
// rows that it has not deleted, which the caller then matches in SQL.
func (tx *transaction) deleteInBulk(ctx context.Context, table *schema.Table, all []*identicalRows) ([]*identicalRows, error) {
	columns := slices.DeleteFunc(image.Columns(table), func(c schema.Column) bool { return c.Generated })
	sameName := func(c schema.Column, f image.Field) bool { return c.Name == f.Name }
	if len(all) <= maxScanRows || len(table.References) > 0 || !slices.EqualFunc(columns, all[0].row, sameName) {
		return all, nil
	}
	d := tx.Dialect
	tag := d.RowTag(table)
	for batch := range slices.Chunk(all, maxBulkRows) {
		filter, args := tx.prefilter(table, batch, nil) // a cheap IN condition on one column
		limit := maxBulkReadFactor * len(all)
		found, err := tx.Session.Query(ctx, fmt.Sprintf("SELECT %s, %s FROM %s WHERE %s LIMIT %d",
			tag, d.SelectList("", columns), table.Quoted(d.ID()), filter, limit), args...)
		if err != nil {
			return nil, err
		}
		rows, err := tx.Decode(table, columns, found, 1 /* offset */)
		if err != nil {
			continue // The caller matches the rows of this batch in SQL.
		}
		if len(found) == limit {
			continue // Too many unrelated rows pass the filter.
		}
		tags, n := takeTags(batch, found, rows)
		if n == 0 {
			continue
		}
		where := filter + " AND " + tag + " IN ('" + strings.Join(tags, "', '") + "')"
		if err := tx.deleteExactly(ctx, table, n, where, args); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(all, func(c *identicalRows) bool { return c.count == 0 }), nil
}

// takeTags selects the rows for a bulk deletion. found is the result of the scan, whose first column is a tag by which
// a DELETE can address the row (see RowTag of the dialect). rows is the same result, decoded.
//
// Several rows may share a tag, so a tag is selected only if all its rows are to be deleted. takeTags returns the
// selected tags and the number of their rows, and subtracts these rows from the counts in batch.
func takeTags(batch []*identicalRows, found [][]any, rows image.Image) (tags []string, n int64) {
	wanted := map[string]*identicalRows{}
	tagged := map[string][]*identicalRows{} // has one element for each row with the tag, which is nil if the row is not wanted
	for _, c := range batch {
		wanted[c.id] = c
	}
	for i, row := range rows.Rows {
		tag := dialect.Text(found[i][0])
		tagged[tag] = append(tagged[tag], wanted[exactID(row)])
	}
	for tag, group := range tagged {
		c := group[0]
		count := int64(len(group))
		if c == nil || count > c.count {
			continue
		}
		allIdentical := len(slices.Compact(group)) == 1
		if allIdentical {
			tags = append(tags, tag)
			n += count
			c.count -= count
		}
	}
	return tags, n
}
