package plan

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Conflict describes a search in one unique index for existing rows that conflict with one row of an INSERT. For
// example, an upsert of two rows into a table with two unique indexes has up to four searches. The rows that they find
// form the upsert's before image: the old rows, which a rollback restores.
type Conflict struct {
	// Row is the position of the row in the INSERT, starting at 0.
	Row int
	// Columns lists the parts of the index whose values are known, and Values holds these values.
	Columns []schema.UniqueColumn
	Values  []any
	// Inexact is not nil if other parts of the index have unknown values, so that the search may also find rows that do
	// not conflict. It holds the refusal to return if an inexact search turns out to be unsafe.
	Inexact error
	// Partial is true if the index has a WHERE condition, which the search ignores.
	Partial bool
	// Primary is true if the index is the primary key.
	Primary bool
}

// conflictSearches returns the searches for all rows of an upsert in all unique indexes of its table.
func (p Plan) conflictSearches(t Target) (all []Conflict, err error) {
	if err := checkUpsertTriggers(t); err != nil {
		return nil, err
	}
	st := t.Statement
	for _, key := range t.Table.Unique {
		inexact := slices.ContainsFunc(key.Columns, func(u schema.UniqueColumn) bool { return whyPartUnknown(t.Table, u) != "" })
		if inexact && st.Conflict == sqlparse.Skip {
			_, generated, err := p.insertedKeys(t)
			allKeysKnown := err == nil && generated < 0
			if allKeysKnown {
				continue // No search is needed. A skipped row is recognized by the absence of its primary key afterwards.
			}
		}
		for i, row := range st.Rows {
			c, err := p.conflictSearchIn(t, key, row)
			if err != nil {
				return nil, err
			}
			c.Row = i
			c.Partial = key.Where != ""
			if len(c.Values) > 0 {
				c.Primary = isPrimary(t.Table, key)
				all = append(all, c)
			}
		}
	}
	return all, nil
}

// isPrimary reports whether a unique index has exactly the columns of the table's primary key.
func isPrimary(table *schema.Table, key schema.UniqueKey) bool {
	return slices.EqualFunc(key.Columns, table.PrimaryKey, func(u schema.UniqueColumn, name string) bool { return u.Name == name })
}

// conflictSearchIn builds the search for one row of an INSERT in one unique index. The result has no Values if the row cannot
// conflict there, because it has NULL or a newly generated value in the index.
//
// If a value is unknown, the statement may be refused. PostgreSQL (ReturnsImages)
// needs fewer refusals, because the statement returns the rows that it has changed,
// which reveals conflicts that the search missed.
func (p Plan) conflictSearchIn(t Target, key schema.UniqueKey, row []sqlparse.Value) (c Conflict, err error) {
	caps := p.Dialect.Capabilities()
	refuse := func(why string) error {
		return sqlparse.Refuse(fmt.Sprintf("an INSERT that changes, replaces or skips rows: "+
			"the unique index %s of table %s does not identify those rows, because %s", key.Name, t.Table.Name, why),
			"use a SELECT … FOR UPDATE followed by INSERT or UPDATE")
	}
	for i, u := range key.Columns {
		if why := whyPartUnknown(t.Table, u); why != "" {
			c.Inexact = refuse(why)
			if i == 0 && caps.ScanLocks {
				return c, c.Inexact // the search would lock the whole table
			}
			continue
		}
		// Only one of Name and Folds is set. Folds is the column of an index on
		// lower(column) or upper(column).
		value, why := p.uniqueValue(t, u, valueOf(t.InsertColumns(), row, u.Name+u.Folds))
		if why != "" {
			// An index on lower(column) may be left unsearched if the server returns images.
			if u.Folds != "" && caps.ReturnsImages {
				return Conflict{}, nil
			}
			return c, refuse(why)
		}
		if value == nil && !key.NullsEqual {
			return Conflict{}, nil // NULL and a newly generated value conflict with no row
		}
		c.Columns = append(c.Columns, u)
		c.Values = append(c.Values, value)
	}
	if len(c.Values) == 0 && !caps.ReturnsImages {
		return c, c.Inexact
	}
	return c, nil
}

// whyPartUnknown returns the reason why a new row's value in a part of a unique index cannot be known before the row is
// inserted. It returns "" if the value can be known.
func whyPartUnknown(table *schema.Table, u schema.UniqueColumn) string {
	c, _ := table.Column(u.Name)
	switch {
	case u.Name == "" && u.Folds == "":
		return "it holds an expression"
	case c.Generated:
		return "the database computes the column " + u.Name
	}
	return ""
}

// uniqueValue returns the value that a new row will have in a part of a unique index, or else the reason why it is
// unknown. The value is nil for NULL and for an auto-generated key.
func (p Plan) uniqueValue(t Target, u schema.UniqueColumn, v sqlparse.Value) (value any, whyUnknown string) {
	if v.Kind == sqlparse.ValueExpr {
		return nil, "the database computes the value of column " + u.Name + "; compute it first and pass it as an argument"
	}
	c, _ := t.Table.Column(u.Name + u.Folds)
	value = p.Given(v)
	if dialect.Plain(value) == nil {
		value = nil
	}
	// On some servers, a REPLACE stores the column's default if it is given NULL for a NOT NULL column.
	nullInNotNullColumn := value == nil && !c.Nullable && !c.AutoIncrement
	nullMeansDefault := nullInNotNullColumn && t.Statement.Conflict == sqlparse.Replace && p.Dialect.Capabilities().ReplaceDefaultsNull
	if v.Kind == sqlparse.ValueDefault || nullMeansDefault {
		value = c.Default
		if value == nil && u.Defaults && !c.AutoIncrement {
			return nil, "the column " + u.Name + " gets its default; give it a value"
		}
	}
	if p.zeroGeneratesKey(c, value) {
		return nil, ""
	}
	return value, ""
}

// Where builds the SQL condition of the search, which matches rows with the known values. It returns the condition, and
// args with the condition's arguments appended.
func (s Conflict) Where(d dialect.Values, table *schema.Table, args []any) (string, []any) {
	conditions := make([]string, len(s.Columns))
	for i, u := range s.Columns {
		if s.Values[i] == nil {
			conditions[i] = d.Quote(u.Name+u.Folds) + " IS NULL"
			continue
		}
		c, _ := table.Column(u.Name + u.Folds)
		value, arg := image.AsStored(d.ID(), c, s.Values[i], len(args)+1)
		args = append(args, arg)
		name := d.Quote(u.Name + u.Folds)
		equals := c.Equals()
		switch {
		case u.Folds != "":
			name = "lower(" + name + ")"
			equals = " = "
			value = "lower(" + value + ")"
		case u.Prefix > 0:
			length := strconv.Itoa(u.Prefix)
			if pattern, ok := prefixPattern(c, u.Prefix, s.Values[i]); ok {
				// Add a LIKE condition, because the server cannot use the index for LEFT(). Its argument goes before
				// arg.
				conditions[i] = name + " LIKE ? ESCAPE '|' AND "
				args = append(args[:len(args)-1], pattern, arg)
			}
			name = "LEFT(" + name + ", " + length + ")"
			value = "LEFT(" + value + ", " + length + ")"
		case u.Collation != "":
			value += " COLLATE " + u.Collation
		}
		conditions[i] += name + equals + value
	}
	return strings.Join(conditions, " AND "), args
}

// DependsOnTimeZone reports whether the search may find other rows on a MySQL connection with another time_zone.
func (s Conflict) DependsOnTimeZone(table *schema.Table) bool {
	return slices.ContainsFunc(s.Columns, func(u schema.UniqueColumn) bool {
		c, _ := table.Column(u.Name)
		return strings.HasPrefix(c.DatabaseType, "timestamp")
	})
}

// Resembles reports whether row has the values of the search, comparing them as text. It ignores collations, so the
// result is only a hint.
func (s Conflict) Resembles(row image.Row) bool {
	for i, u := range s.Columns {
		if f, _ := row.Field(u.Name); dialect.Text(f.Value) != dialect.Text(dialect.Plain(s.Values[i])) {
			return false
		}
	}
	return true
}

// prefixPattern returns a LIKE pattern that matches values with the same first length characters as value, or bytes for
// a binary column. It returns false if value is not a string or []byte.
func prefixPattern(c schema.Column, length int, value any) (any, bool) {
	var text string
	switch v := value.(type) {
	case string:
		text = v
	case []byte:
		text = string(v)
	default:
		return nil, false
	}
	escape := strings.NewReplacer("|", "||", "%", "|%", "_", "|_")
	switch c.JDBCType {
	case schema.JDBCBinary, schema.JDBCVarBinary, schema.JDBCLongVarBinary:
		return []byte(escape.Replace(text[:min(length, len(text))]) + "%"), true
	}
	if runes := []rune(text); len(runes) > length {
		text = string(runes[:length])
	}
	return escape.Replace(strings.TrimRight(text, " ")) + "%", true // the collation may ignore trailing spaces
}
