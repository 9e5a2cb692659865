package rowread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file reads through foreign keys. For example, before AT deletes a row of the
// parent table orders, it must know whether rows of the child table order_items
// refer to that row, because ON DELETE CASCADE would delete them too. The rollback
// makes similar checks. An image.Image is a set of rows that AT has read from one
// table.

// argsPerQuery is the number of arguments at which Referenced starts a new query.
const argsPerQuery = 300

var errReplica = errors.New("a proxy sent this read to a replica, although the local transaction writes: " +
	"have it send such a transaction to the primary as a whole")

// Referenced returns those of the foreign keys in keys through which at least one
// child row references one of the given rows of table. It usually takes one query.
// It returns nothing if the session has foreign key actions turned off.
func (r Reader) Referenced(ctx context.Context, table *schema.Table, rows image.Image, keys []schema.Reference) ([]schema.Reference, error) {
	if len(keys) == 0 || len(rows.Rows) == 0 {
		return nil, nil
	}
	d := r.Dialect
	enforced, err := d.ForeignKeysAct(ctx, r.Session)
	if err != nil {
		return nil, err
	}
	if !enforced {
		return nil, nil
	}

	// Build the queries. Each part is a SELECT that returns the position of its
	// foreign key in keys if it finds a child row. AnyOf combines several parts into
	// one query.
	var queries []dialect.Statement
	var parts []string
	var args []any
	for i, key := range keys {
		if key.Policies { // Row-level security may hide child rows, so an empty result would prove nothing.
			return nil, sqlparse.Refuse(
				fmt.Sprintf("a foreign key of table %s may change rows along with those of table %s that row-level security hides", key.Table, table.Name),
				"use a role with BYPASSRLS for this data source, or a foreign key without actions")
		}
		values, err := referencedValues(table, rows, key)
		if err != nil {
			return nil, err
		}
		for chunk := range slices.Chunk(values, d.Capabilities().MaxKeys) {
			where, more := d.WhereRefers(table, key, chunk, len(args)+1)
			parts = append(parts, fmt.Sprintf("SELECT %d AS n FROM %s WHERE %s LIMIT 1", i, d.QuoteTable(key.Schema, key.Table), where))
			args = append(args, more...)
			if len(args) >= argsPerQuery {
				queries = append(queries, dialect.Statement{SQL: d.AnyOf(parts), Args: args})
				parts = nil
				args = nil
			}
		}
	}
	if len(parts) > 0 {
		queries = append(queries, dialect.Statement{SQL: d.AnyOf(parts), Args: args})
	}

	hit := map[string]bool{} // the indexes of the keys with child rows, as text
	for _, q := range queries {
		answer, err := r.Session.Query(ctx, q.SQL, q.Args...)
		for _, row := range answer {
			hit[dialect.Text(row[0])] = true
		}
		if hit["-1"] { // A query from AnyOf returns -1 if it has run on a replica.
			err = errReplica
		}
		if err != nil {
			return nil, fmt.Errorf("look for rows that refer to table %s: %w", table.Name, err)
		}
	}

	var found []schema.Reference
	for i, key := range keys {
		if hit[strconv.Itoa(i)] {
			found = append(found, key)
		}
	}
	return found, nil
}

// Referring reads and locks the rows of child that reference the given rows of parent through the foreign key.
func (r Reader) Referring(ctx context.Context, parent *schema.Table, rows image.Image, key schema.Reference,
	child *schema.Table, columns []schema.Column,
) (image.Image, error) {
	values, err := referencedValues(parent, rows, key)
	if err != nil {
		return image.Image{}, err
	}
	img, err := r.lookupInChunks(child, columns, values, func(chunk [][]any) (string, []any) {
		return r.Dialect.WhereRefers(parent, key, chunk, 1)
	}).run(ctx)
	if err != nil {
		return img, fmt.Errorf("read the rows of table %s that refer to table %s: %w", child.Name, parent.Name, err)
	}
	return img, nil
}

// referencedValues returns each row's values in the columns that a foreign key references. It skips rows with a NULL in
// these columns, because they cannot be referenced.
func referencedValues(table *schema.Table, rows image.Image, key schema.Reference) (all [][]any, err error) {
	for _, row := range rows.Rows {
		values := make([]any, 0, len(key.To))
		for _, to := range key.To {
			f, found := row.Field(to)
			if !found {
				return nil, sqlparse.Refuse(
					fmt.Sprintf("a foreign key of table %s refers to the column %s of table %s, whose value the database computes", key.Table, to, table.Name),
					"let the key refer to the primary key")
			}
			if f.Value != nil {
				values = append(values, f.KeyValue())
			}
		}
		if len(values) == len(key.To) {
			all = append(all, values)
		}
	}
	return all, nil
}
