// Package rowread reads and locks row images, by their keys and through foreign keys, for both phases of AT.
package rowread

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Reader reads images in one transaction.
type Reader struct {
	Dialect dialect.Dialect
	Session dialect.Session
	// exclusive is set by ForChange.
	exclusive bool
}

// ForChange returns a Reader for rows that are about to be deleted, if updated is nil, or to get new values in these
// columns. Only if that change conflicts with references to the rows do its locks: on a busy row, such a lock may wait
// for ever behind the shared locks of foreign keys.
func (r Reader) ForChange(table *schema.Table, updated []string) Reader {
	r.exclusive = updated == nil || len(table.Cascades(updated)) > 0 || slices.ContainsFunc(table.References, func(k schema.Reference) bool {
		return slices.ContainsFunc(k.To, func(to string) bool { return slices.Contains(updated, to) })
	})
	return r
}

// Select reads columns of rows. from is all that follows FROM.
func (r Reader) Select(ctx context.Context, table *schema.Table, columns []schema.Column, from string, args []any) (image.Image, error) {
	rows, err := r.Session.Query(ctx, "SELECT "+r.Dialect.SelectList("", columns)+" FROM "+from, args...)
	if err != nil {
		return image.Image{}, err
	}
	return r.Decode(table, columns, rows, 0)
}

// Decode converts a result in which the columns begin at offset.
func (r Reader) Decode(table *schema.Table, columns []schema.Column, rows [][]any, offset int) (image.Image, error) {
	img := image.Image{Table: table.FullName()}
	for _, values := range rows {
		row, err := r.Dialect.FromRow(table, columns, values[offset:])
		if err != nil {
			return image.Image{}, err
		}
		img.Rows = append(img.Rows, row)
	}
	return img, nil
}

// ByKeys reads and locks the rows with the given keys.
func (r Reader) ByKeys(ctx context.Context, table *schema.Table, keys [][]any) (image.Image, error) {
	if r.Dialect.Capabilities().UnionLookups && len(keys) > 1 && len(keys) <= maxLookups {
		return r.lookUp(ctx, table, keys)
	}
	return r.inChunks(ctx, table, image.Columns(table), keys, func(chunk [][]any) (string, []any) {
		return r.Dialect.WhereKeys("", table, chunk)
	})
}

// maxLookups bounds the parts of a UNION.
const maxLookups = 100

// lookUp has a SELECT for each key. For a list of keys the optimizer may scan a small table, another index or a prefix
// of the key, and so lock gaps and wait for the rows of others.
func (r Reader) lookUp(ctx context.Context, table *schema.Table, keys [][]any) (image.Image, error) {
	d, columns := r.Dialect, image.Columns(table)
	head := "SELECT " + d.SelectList("", columns) + " FROM " + table.Quoted(d.ID()) + " WHERE "
	parts := make([]string, len(keys))
	var args []any
	for i := range keys {
		where, more := d.WhereKeys("", table, keys[i:i+1])
		parts[i], args = head+where+d.NoLimit()+d.ForUpdate(dialect.LockRow, ""), append(args, more...)
	}
	values, err := r.Session.Query(ctx, d.UnionAll(parts), args...)
	if err != nil {
		return image.Image{}, err
	}
	rows, err := r.Decode(table, columns, values, 0)
	if err == nil {
		_, rows, err = image.Split(table, rows, image.Image{}) // keys may repeat
	}
	return rows, err
}

// Current reads and locks those rows of an image that exist now.
func (r Reader) Current(ctx context.Context, table *schema.Table, rows image.Image) (image.Image, error) {
	keys, err := Keys(table, rows)
	if err != nil {
		return image.Image{}, err
	}
	return r.ByKeys(ctx, table, keys)
}

func (r Reader) inChunks(ctx context.Context, table *schema.Table, columns []schema.Column, values [][]any,
	where func(chunk [][]any) (string, []any),
) (image.Image, error) {
	d, img := r.Dialect, image.Image{Table: table.FullName()}
	lock := dialect.LockValues
	if r.exclusive {
		lock = dialect.LockRow
	}
	for chunk := range slices.Chunk(values, d.Capabilities().MaxKeys) {
		condition, args := where(chunk)
		part, err := r.Select(ctx, table, columns, table.Quoted(d.ID())+" WHERE "+condition+d.NoLimit()+d.ForUpdate(lock, ""), args)
		if err != nil {
			return image.Image{}, err
		}
		img.Rows = append(img.Rows, part.Rows...)
	}
	return img, nil
}

// Keys lists the primary keys of an image's rows.
func Keys(t *schema.Table, img image.Image) ([][]any, error) {
	keys := make([][]any, len(img.Rows))
	for i, row := range img.Rows {
		key, err := row.Key(t)
		if err != nil {
			return nil, err
		}
		for _, f := range key {
			keys[i] = append(keys[i], f.KeyValue())
		}
	}
	return keys, nil
}

// KeyColumns returns the columns of the primary key.
func KeyColumns(table *schema.Table) []schema.Column {
	key := make([]schema.Column, 0, len(table.PrimaryKey))
	for _, name := range table.PrimaryKey {
		c, _ := table.Column(name)
		key = append(key, c)
	}
	return key
}
