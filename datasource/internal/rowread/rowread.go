// Package rowread reads and locks rows, and returns them as images. An image holds
// the values of some rows of one table at one moment, such as before or after a
// statement. The package finds rows by primary key or through foreign keys. Phase
// one of AT uses it to take before and after images, and the rollback uses it to
// read the current rows. Start reading at [Reader].
package rowread

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Reader reads row images within the local transaction of Session.
type Reader struct {
	Dialect dialect.Dialect
	Session dialect.Session
	// exclusive selects the stronger row lock, which also blocks new references to the rows. ForChange sets it.
	exclusive bool
}

// ForChange returns a Reader whose locks suit the change that will follow: an update of the columns in updated, or a
// delete if updated is nil.
//
// The stronger lock also blocks the foreign key checks of other transactions. The
// Reader uses it only if the change would block these checks too, that is, for a
// delete or for an update of a referenced column. On a busy row, the stronger lock
// could wait forever behind the shared locks that foreign key checks take.
func (r Reader) ForChange(table *schema.Table, updated []string) Reader {
	isUpdated := func(column string) bool { return slices.Contains(updated, column) }
	refersToUpdated := func(k schema.Reference) bool { return slices.ContainsFunc(k.To, isUpdated) }
	r.exclusive = updated == nil || len(table.Cascades(updated)) > 0 || slices.ContainsFunc(table.References, refersToUpdated)
	return r
}

// Select reads the given columns as an image. from is the rest of the query after the keyword FROM, including any
// conditions and locking clause.
func (r Reader) Select(ctx context.Context, table *schema.Table, columns []schema.Column, from string, args []any) (image.Image, error) {
	rows, err := r.Session.Query(ctx, "SELECT "+r.Dialect.SelectList("", columns)+" FROM "+from, args...)
	if err != nil {
		return image.Image{}, err
	}
	return r.Decode(table, columns, rows, 0)
}

// Decode converts a query result to an image. It skips the first offset values of each row.
func (r Reader) Decode(table *schema.Table, columns []schema.Column, rows [][]any, offset int) (image.Image, error) {
	img := image.Image{Table: table.FullName()}
	img.Rows = slices.Grow(img.Rows, len(rows))
	for _, values := range rows {
		row, err := r.Dialect.FromRow(table, columns, values[offset:])
		if err != nil {
			return image.Image{}, err
		}
		img.Rows = append(img.Rows, row)
	}
	return img, nil
}

// Lookup is a locking read that has not been sent yet. The caller may pipeline Queries with other statements, and then
// passes their results to Decode.
type Lookup struct {
	Queries []dialect.Statement

	reader  Reader
	table   *schema.Table
	columns []schema.Column
	// mayRepeatRows is set if a key that was given several times returns its row several times.
	mayRepeatRows bool
}

// Decode converts the results of l.Queries, in the same order, to one image.
func (l Lookup) Decode(answers [][][]any) (image.Image, error) {
	var values [][]any
	if len(answers) == 1 {
		values = answers[0]
	} else {
		values = slices.Concat(answers...)
	}
	rows, err := l.reader.Decode(l.table, l.columns, values, 0)
	if err != nil {
		return rows, err
	}
	if l.mayRepeatRows {
		_, rows, err = image.Split(l.table, rows, image.Image{}) // Split is called only because it removes duplicate rows.
	}
	return rows, err
}

func (l Lookup) run(ctx context.Context) (image.Image, error) {
	answers := make([][][]any, len(l.Queries))
	for i, q := range l.Queries {
		rows, err := l.reader.Session.Query(ctx, q.SQL, q.Args...)
		if err != nil {
			return image.Image{}, err
		}
		answers[i] = rows
	}
	return l.Decode(answers)
}

// ByKeys reads and locks the rows with the given keys.
func (r Reader) ByKeys(ctx context.Context, table *schema.Table, keys [][]any) (image.Image, error) {
	return r.LookupKeys(table, keys).run(ctx)
}

// LookupKeys returns the queries that ByKeys would send, without sending them.
func (r Reader) LookupKeys(table *schema.Table, keys [][]any) Lookup {
	if r.Dialect.Capabilities().UnionLookups && len(keys) > 1 && len(keys) <= maxUnionSelects {
		return r.lookupByUnion(table, keys)
	}
	return r.lookupInChunks(table, image.Columns(table), keys, func(chunk [][]any) (string, []any) {
		return r.Dialect.WhereKeys("", table, chunk)
	})
}

// maxUnionSelects is the maximum number of SELECTs in the UNION of lookupByUnion.
const maxUnionSelects = 100

// lookupByUnion builds a UNION with one SELECT for each key. Given a list of keys in a single SELECT, the optimizer may scan
// a small table, another index or a prefix of the key. That would lock gaps and wait for other transactions' rows.
func (r Reader) lookupByUnion(table *schema.Table, keys [][]any) Lookup {
	d := r.Dialect
	columns := image.Columns(table)
	head := "SELECT " + d.SelectList("", columns) + " FROM " + table.Quoted(d.ID()) + " WHERE "
	parts := make([]string, len(keys))
	var args []any
	for i := range keys {
		where, more := d.WhereKeys("", table, keys[i:i+1])
		parts[i] = head + where + d.NoLimit() + d.ForUpdate(dialect.LockRow, "")
		args = append(args, more...)
	}
	union := dialect.Statement{SQL: d.UnionAll(parts), Args: args}
	return Lookup{Queries: []dialect.Statement{union}, reader: r, table: table, columns: columns, mayRepeatRows: true}
}

// Current reads and locks the rows that have the primary keys of the given rows. Rows that no longer exist are missing
// from the result.
func (r Reader) Current(ctx context.Context, table *schema.Table, rows image.Image) (image.Image, error) {
	keys, err := Keys(table, rows)
	if err != nil {
		return image.Image{}, err
	}
	return r.ByKeys(ctx, table, keys)
}

// lookupInChunks builds one locking query for each chunk of values. where returns the condition for a chunk.
func (r Reader) lookupInChunks(table *schema.Table, columns []schema.Column, values [][]any, where func(chunk [][]any) (string, []any)) Lookup {
	d := r.Dialect
	lock := dialect.LockValues
	if r.exclusive {
		lock = dialect.LockRow
	}
	l := Lookup{reader: r, table: table, columns: columns}
	for chunk := range slices.Chunk(values, d.Capabilities().MaxKeys) {
		condition, args := where(chunk)
		query := "SELECT " + d.SelectList("", columns) + " FROM " + table.Quoted(d.ID()) + " WHERE " + condition + d.NoLimit() + d.ForUpdate(lock, "")
		l.Queries = append(l.Queries, dialect.Statement{SQL: query, Args: args})
	}
	return l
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
