package plan

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// maxKnownRows is the maximum number of rows that KnownRows returns. For a statement with more keys it returns none.
const maxKnownRows = 100

// KnownRows returns the primary keys of the rows that the statement can lock, if its text and arguments give them. For
// example, WHERE id IN (1, 2) gives two keys.
//
// The rows need not exist, and the table may store a key in a different spelling, such as another letter case. So the
// result may be used to queue for locks, but never to decide whether a change is safe.
func (p Plan) KnownRows() image.Image {
	rows, _ := p.knownRows()
	return rows
}

// KnowsExactKeys reports whether KnownRows returns keys, and all of them are certainly spelled as the table stores
// them. Only then do global locks on these keys cover the statement's rows.
func (p Plan) KnowsExactKeys() bool {
	_, exact := p.knownRows()
	return exact
}

// knownRows implements KnownRows and KnowsExactKeys.
func (p Plan) knownRows() (known image.Image, exact bool) {
	if len(p.Targets) == 0 || p.Strategy == WritableCTE || p.Statement.Joined != nil {
		return image.Image{}, false
	}
	t := p.Targets[0]

	// Collect the keys that WHERE gives, and the keys of the rows in VALUES.
	var keys [][]sqlparse.Value
	if t.View == nil { // A view's own WHERE may hide the row.
		keys = combinations(t.Statement.Equalities, t.Table.PrimaryKey, maxKnownRows)
	}
	for _, row := range t.Statement.Rows[:min(len(t.Statement.Rows), maxKnownRows+1)] {
		key := make([]sqlparse.Value, len(t.Table.PrimaryKey))
		for i, name := range t.Table.PrimaryKey {
			key[i] = valueOf(t.InsertColumns(), row, name)
		}
		keys = append(keys, key)
	}
	if len(keys) > maxKnownRows || t.keyless() {
		return image.Image{}, false
	}

	// Convert the keys to the values that an image (AT's saved copy of a row) would
	// contain. Global locks are named after those.
	exact = len(keys) > 0
	known = image.Image{Table: t.Table.FullName(), Rows: make([]image.Row, len(keys))}
	for i, key := range keys {
		for j, v := range key {
			c, _ := t.Table.Column(t.Table.PrimaryKey[j])
			value, certain, err := StoredKey(p.Dialect, c, p.Given(v))
			if err != nil || value == nil {
				return image.Image{}, false // The statement gives no usable value.
			}
			if t.Statement.Kind == sqlparse.Insert && p.zeroGeneratesKey(c, value) {
				return image.Image{}, false // The database generates the key.
			}
			exact = exact && certain
			known.Rows[i] = append(known.Rows[i], image.Field{Name: c.Name, Type: c.JDBCType, Key: true, Value: value})
		}
	}
	return known, exact
}

// StoredKey converts an argument or literal for the key column c to the value that an image of the row would contain.
// If only the database can determine that value, certain is false, and the result keeps the given spelling.
func StoredKey(d dialect.Syntax, c schema.Column, given any) (value any, certain bool, err error) {
	plain := dialect.Plain(given)
	if plain == nil {
		return nil, true, nil
	}
	value, certain = d.CanonicalKey(c, given)
	if !certain {
		value = plain
	}
	value, err = Stored(d, c, value)
	return value, certain, err
}

// Stored converts a plain argument (see dialect.Plain) to the value that an image would contain for column c.
func Stored(d dialect.Values, c schema.Column, given any) (any, error) {
	value, err := d.Stored(c, given)
	if err != nil { // The column's codec may accept only text.
		return d.Stored(c, dialect.Text(given))
	}
	return value, nil
}

// noColumns is the starting value of combinations: a single combination with no values.
var noColumns = [][]sqlparse.Value{nil}

// combinations returns every combination of values that the equalities allow for columns. For example, a = 1 AND b IN
// (2, 3) gives (1, 2) and (1, 3). It returns nil if a column has no equality, or if there are more than limit
// combinations.
func combinations(equalities []sqlparse.Equality, columns []string, limit int) [][]sqlparse.Value {
	keys := noColumns
	for _, name := range columns {
		i := slices.IndexFunc(equalities, func(e sqlparse.Equality) bool { return strings.EqualFold(e.Column, name) })
		if i < 0 || len(keys)*len(equalities[i].Values) > limit {
			return nil
		}
		var extended [][]sqlparse.Value
		for _, key := range keys {
			for _, v := range equalities[i].Values {
				extended = append(extended, append(slices.Clip(key), v))
			}
		}
		keys = extended
	}
	return keys
}
