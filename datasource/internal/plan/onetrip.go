package plan

import (
	"reflect"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// OneTrip is a way to run Images or InsertByKeys in which no query depends on an answer, so that all can be sent at once.
type OneTrip struct {
	// After is the query for the after image, and empty for a DELETE. For an UPDATE it may find unmatched rows too.
	After dialect.Statement
	// Summarized means that its rows begin with dialect.MySQLSummary.
	Summarized bool
	// GeneratesID means that the statement reports a generated value as its last insert ID. Otherwise it reports ID.
	GeneratesID bool
	ID          int64
	// ZeroGenerates means that this holds only in a session where 0 asks for a generated value.
	ZeroGenerates bool
}

// OneTrip reports whether the statement can travel with its images. It runs before they are checked,
// so it must change few rows, and do nothing that a rollback leaves behind or that sets the last insert ID.
func (p Plan) OneTrip() (OneTrip, bool) {
	if !p.Dialect.Capabilities().OneTrip || p.Strategy != Images && p.Strategy != InsertByKeys || p.evaluated || p.selected {
		return OneTrip{}, false
	}
	t, st := p.Targets[0], p.Statement
	if t.View != nil || st.Joined != nil || st.Selected != nil || st.Returns || st.Ignores || st.Conflict != 0 ||
		len(t.Cascades()) > 0 || len(t.Table.Unproven) > 0 || p.FiresTriggers() || slices.ContainsFunc(st.Calls, mayBeStored) ||
		st.ChangesSession || st.UsesInsertID {
		return OneTrip{}, false
	}
	if st.Kind == sqlparse.Insert {
		return p.insertInOneTrip(t)
	}
	key := p.namingKey(t)
	if key == nil || st.Kind == sqlparse.Delete {
		return OneTrip{}, key != nil
	}
	// With the statement's own comparisons, the query locks no other rows.
	conditions := make([]string, 0, 4)
	var args []any
	for _, e := range key {
		comparison := " = ?"
		if len(e.Values) > 1 {
			comparison = " IN (?" + strings.Repeat(", ?", len(e.Values)-1) + ")"
		}
		conditions = append(conditions, p.Dialect.Quote(e.Column)+comparison)
		for _, v := range e.Values {
			args = append(args, p.Given(v))
		}
	}
	return OneTrip{After: dialect.Statement{SQL: p.imageWhere(t, strings.Join(conditions, " AND ")), Args: args}, Summarized: summarizes(t)}, true
}

// builtIn are usual functions in changes, besides those that the parser does not list as calls.
var builtIn = strings.Fields("curdate date_add date_sub from_unixtime unhex unix_timestamp utc_timestamp")

func mayBeStored(c sqlparse.Call) bool { return c.Schema != "" || !containsFold(builtIn, c.Name) }

// summarizes reports whether the after image can bring the statement's count. An empty one brings none, and proves it to
// be 0 only if no trigger can have given a row another key.
func summarizes(t Target) bool { return len(t.Table.Triggers) == 0 }

func (p Plan) imageWhere(t Target, condition string) string {
	d := p.Dialect
	head := append(make([]byte, 0, 2048), "SELECT "...)
	if summarizes(t) {
		head = append(head, dialect.MySQLSummary+", "...)
	}
	head = image.AppendUnnamed(head, d.ID(), t.Table)
	return string(head) + " WHERE " + condition + d.NoLimit() + d.ForUpdate(dialect.LockValues, "")
}

// namingKey returns the equalities by which WHERE names a few rows in a unique index, before and after the statement.
func (p Plan) namingKey(t Target) []sqlparse.Equality {
	st := t.Statement
	if slices.ContainsFunc(t.Table.PrimaryKey, func(name string) bool { return !p.keeps(st, name) }) {
		return nil
	}
	if key, ok := p.namingIndex(t, t.Table.PrimaryKey); ok {
		return key
	}
	for _, index := range t.Table.Unique {
		var columns []string
		for _, c := range index.Columns {
			columns = append(columns, c.Name)
		}
		if key, ok := p.namingIndex(t, columns); ok {
			return key
		}
	}
	return nil
}

// namingIndex is namingKey for the columns of one index.
func (p Plan) namingIndex(t Target, columns []string) (key []sqlparse.Equality, ok bool) {
	st, rows := t.Statement, 1
	for _, name := range columns {
		c, _ := t.Table.Column(name)
		if e := equalityOf(st, name); len(e.Values) > 0 && p.keeps(st, name) && !c.Generated && !c.OnUpdate {
			key = append(key, e)
			rows = min(rows*len(e.Values), maxKnownRows+1)
		}
	}
	// A single row stays locked even if it fails further conditions. Of several, the after image would lock those.
	locksNoMore := rows == 1 || st.Kind == sqlparse.Delete || len(st.Conditions) == len(key) && st.Limit.SQL == ""
	return key, len(key) == len(columns) && rows <= maxKnownRows && locksNoMore
}

// equalityOf has no values if WHERE leaves the column open.
func equalityOf(st *sqlparse.Statement, column string) sqlparse.Equality {
	for _, e := range st.Equalities {
		if strings.EqualFold(e.Column, column) {
			return e
		}
	}
	return sqlparse.Equality{}
}

// keeps reports whether a statement gives a column no other value than WHERE asks of it.
func (p Plan) keeps(st *sqlparse.Statement, column string) bool {
	for i, name := range st.Set {
		if !strings.EqualFold(name, column) || st.SetTo[i].Kind == sqlparse.ValueSame {
			continue
		}
		asked, given := equalityOf(st, column).Values, p.Given(st.SetTo[i])
		if len(asked) != 1 || given == nil || !reflect.DeepEqual(given, p.Given(asked[0])) {
			return false
		}
	}
	return true
}

func (p Plan) insertInOneTrip(t Target) (trip OneTrip, ok bool) {
	d, n := p.Dialect, len(p.Keys)
	if n == 0 || n > maxKnownRows || n > 1 && !d.Capabilities().UnionLookups || p.Generated >= 0 && len(t.Table.PrimaryKey) > 1 {
		return trip, false
	}
	if trip, ok = p.insertID(t); !ok || p.Generated >= 0 && !trip.GeneratesID {
		return trip, false
	}
	if trip.GeneratesID && slices.ContainsFunc(t.Table.Triggers, func(r schema.Trigger) bool { return r.Name == schema.Unseen }) {
		return trip, false // if one assigns the value, the session's last generated key is that of another row
	}
	parts := make([]string, n) // for a list of keys, the optimizer may scan and lock other rows
	for i := range parts {
		if p.Generated >= 0 {
			parts[i] = p.imageWhere(t, d.Quote(t.Table.PrimaryKey[0])+" = "+d.(dialect.KeyNamer).GeneratedKey(i))
			continue
		}
		where, args := d.WhereKeys("", t.Table, p.Keys[i:i+1])
		parts[i], trip.After.Args = p.imageWhere(t, where), append(trip.After.Args, args...)
	}
	trip.After.SQL = d.UnionAll(parts)
	trip.Summarized = summarizes(t)
	return trip, true
}

// insertID works out the last insert ID: the first generated value of the AUTO_INCREMENT column, or else the last given one.
func (p Plan) insertID(t Target) (trip OneTrip, certain bool) {
	i := slices.IndexFunc(t.Table.Columns, func(c schema.Column) bool { return c.AutoIncrement })
	if i < 0 {
		return trip, true
	}
	name, columns := t.Table.Columns[i].Name, t.InsertColumns()
	if !containsFold(columns, name) {
		return OneTrip{GeneratesID: true}, true
	}
	for _, row := range t.Statement.Rows {
		v := valueOf(columns, row, name)
		switch id, err := dialect.Int(p.Given(v)); {
		case v.Kind == sqlparse.ValueNull, v.Kind == sqlparse.ValueParam && p.Given(v) == nil:
			trip.GeneratesID = true
		case v.Kind == sqlparse.ValueDefault, err == nil && id == 0:
			trip.GeneratesID, trip.ZeroGenerates = true, true
		case err == nil && t.Table.IsKey(name): // the after image shows that it was stored as given
			trip.ID = id
		default:
			return trip, false
		}
	}
	return trip, true
}
