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

// OneTrip describes how to run an Images or InsertByKeys plan in a single round
// trip. For a rollback, AT reads a statement's rows before it (the before image) and
// after it (the after image). Both queries can travel with the statement if neither
// depends on an earlier result. For example, after UPDATE stock SET n = 0 WHERE id =
// 5, the after image is simply the row with id 5.
type OneTrip struct {
	// After is the query for the after image. It is empty for a DELETE. For an UPDATE it may also find rows that the
	// statement did not match.
	After dialect.Statement
	// Summarized is true if the rows of After begin with the columns of dialect.MySQLSummary: the count of affected
	// rows and the last insert ID.
	Summarized bool
	// GeneratesID is true if the statement's last insert ID is a value that the server generates. Otherwise the last
	// insert ID is ID.
	GeneratesID bool
	ID          int64
	// ZeroGenerates is true if the plan is valid only in a session where 0 in an AUTO_INCREMENT column generates a
	// value.
	ZeroGenerates bool
}

// OneTrip returns the way to send the statement in one round trip with its image queries, or false if that is not
// possible.
//
// The statement then runs before AT has checked its images, and may have to be rolled back. So it must change only a
// few rows, have no effect that survives a rollback, and not set the last insert ID explicitly.
func (p Plan) OneTrip() (OneTrip, bool) {
	if !p.Dialect.Capabilities().OneTrip || p.evaluated || p.selected { // The last two mean that planning needed a query.
		return OneTrip{}, false
	}
	if p.Strategy != Images && p.Strategy != InsertByKeys {
		return OneTrip{}, false
	}
	t := p.Targets[0]
	st := p.Statement
	isIndirect := t.View != nil || st.Joined != nil || st.Selected != nil
	hasExtraClauses := st.Returns || st.Ignores || st.Conflict != 0
	if isIndirect || hasExtraClauses || p.mayHaveSideEffects(t) {
		return OneTrip{}, false
	}

	if st.Kind == sqlparse.Insert {
		return p.insertInOneTrip(t)
	}
	key := p.uniqueKeyEqualities(t)
	if key == nil {
		return OneTrip{}, false
	}
	if st.Kind == sqlparse.Delete {
		return OneTrip{}, true // A DELETE needs no after image query.
	}

	// Use the statement's own comparisons, so that the after image query locks no additional rows.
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
	after := dialect.Statement{SQL: p.afterImageQuery(t, strings.Join(conditions, " AND ")), Args: args}
	return OneTrip{After: after, Summarized: canIncludeSummary(t)}, true
}

// mayHaveSideEffects reports whether the statement may do more than change rows of t, through foreign keys,
// triggers, stored functions or the state of the session. It also returns true if the table has NOT VALID
// constraints.
func (p Plan) mayHaveSideEffects(t Target) bool {
	if len(t.Cascades()) > 0 || len(t.Table.Unproven) > 0 || p.FiresTriggers() {
		return true
	}
	st := p.Statement
	return slices.ContainsFunc(st.Calls, mayBeStoredFunction) || st.ChangesSession || st.UsesInsertID
}

// builtInFunctions lists built-in functions that are common in writes. The parser already omits the most frequent functions from
// Statement.Calls.
var builtInFunctions = strings.Fields("curdate date_add date_sub from_unixtime unhex unix_timestamp utc_timestamp")

// mayBeStoredFunction reports whether a call may be to a stored function, which could have side effects.
func mayBeStoredFunction(c sqlparse.Call) bool {
	return c.Schema != "" || !containsFold(builtInFunctions, c.Name)
}

// canIncludeSummary reports whether the after image query can also return the statement's count of affected rows. An empty
// after image carries no count. It proves that the count is 0 only if no trigger can have changed a row's key.
func canIncludeSummary(t Target) bool { return len(t.Table.Triggers) == 0 }

// afterImageQuery builds a locking query for the after image of the rows that match condition.
func (p Plan) afterImageQuery(t Target, condition string) string {
	d := p.Dialect
	head := append(make([]byte, 0, 2048), "SELECT "...)
	if canIncludeSummary(t) {
		head = append(head, dialect.MySQLSummary+", "...)
	}
	head = image.AppendUnnamed(head, d.ID(), t.Table)
	return string(head) + " WHERE " + condition + d.NoLimit() + d.ForUpdate(dialect.LockValues, "")
}

// uniqueKeyEqualities returns the equalities of WHERE that identify a few rows in a unique index, both before and after the
// statement. It returns nil if there are none.
func (p Plan) uniqueKeyEqualities(t Target) []sqlparse.Equality {
	st := t.Statement
	if slices.ContainsFunc(t.Table.PrimaryKey, func(name string) bool { return !p.leavesUnchanged(st, name) }) {
		return nil
	}
	if key, ok := p.indexEqualities(t, t.Table.PrimaryKey); ok {
		return key
	}
	for _, index := range t.Table.Unique {
		var columns []string
		for _, c := range index.Columns {
			columns = append(columns, c.Name)
		}
		if key, ok := p.indexEqualities(t, columns); ok {
			return key
		}
	}
	return nil
}

// indexEqualities returns the equalities of WHERE for the columns of one unique index. ok is true if they meet the
// requirements of uniqueKeyEqualities.
func (p Plan) indexEqualities(t Target, columns []string) (key []sqlparse.Equality, ok bool) {
	st := t.Statement
	rows := 1
	for _, name := range columns {
		c, _ := t.Table.Column(name)
		e := equalityOf(st, name)
		if len(e.Values) == 0 {
			continue
		}
		staysUnchanged := p.leavesUnchanged(st, name) && !c.Generated && !c.OnUpdate
		if staysUnchanged {
			key = append(key, e)
			rows = min(rows*len(e.Values), maxKnownRows+1) // capped to avoid an overflow
		}
	}
	// The after image query must not lock more rows than the statement does. A single row stays locked even if it fails
	// further conditions. With several rows, the query would also lock the rows that fail them.
	selectsOnlyByKey := len(st.Conditions) == len(key) && st.Limit.SQL == ""
	locksNoMore := rows == 1 || st.Kind == sqlparse.Delete || selectsOnlyByKey
	return key, len(key) == len(columns) && rows <= maxKnownRows && locksNoMore
}

// equalityOf returns the equality of WHERE for a column. The result has no Values if there is none.
func equalityOf(st *sqlparse.Statement, column string) sqlparse.Equality {
	for _, e := range st.Equalities {
		if strings.EqualFold(e.Column, column) {
			return e
		}
	}
	return sqlparse.Equality{}
}

// leavesUnchanged reports whether the statement leaves a column unchanged. That includes assigning the value that WHERE requires,
// as in SET id = 1 WHERE id = 1.
func (p Plan) leavesUnchanged(st *sqlparse.Statement, column string) bool {
	for i, name := range st.Set {
		if !strings.EqualFold(name, column) || st.SetTo[i].Kind == sqlparse.ValueSame {
			continue
		}
		required := equalityOf(st, column).Values
		assigned := p.Given(st.SetTo[i])
		if len(required) != 1 || assigned == nil || !reflect.DeepEqual(assigned, p.Given(required[0])) {
			return false
		}
	}
	return true
}

// insertInOneTrip implements OneTrip for an INSERT.
func (p Plan) insertInOneTrip(t Target) (trip OneTrip, ok bool) {
	d := p.Dialect
	n := len(p.Keys)
	if n == 0 || n > maxKnownRows {
		return trip, false
	}
	if n > 1 && !d.Capabilities().UnionLookups {
		return trip, false
	}
	generatesKey := p.Generated >= 0
	if generatesKey && len(t.Table.PrimaryKey) > 1 {
		return trip, false
	}
	trip, ok = p.predictInsertID(t)
	if !ok || (generatesKey && !trip.GeneratesID) {
		return trip, false
	}
	if trip.GeneratesID && slices.ContainsFunc(t.Table.Triggers, func(r schema.Trigger) bool { return r.Name == schema.Unseen }) {
		return trip, false // A hidden trigger might assign the value. LAST_INSERT_ID() would then be the key of another row.
	}

	// Use one SELECT per key. For a list of keys, the optimizer may scan the table and lock other rows.
	parts := make([]string, n)
	for i := range parts {
		if generatesKey {
			parts[i] = p.afterImageQuery(t, d.Quote(t.Table.PrimaryKey[0])+" = "+d.(dialect.KeyNamer).GeneratedKey(i))
			continue
		}
		where, args := d.WhereKeys("", t.Table, p.Keys[i:i+1])
		parts[i] = p.afterImageQuery(t, where)
		trip.After.Args = append(trip.After.Args, args...)
	}
	trip.After.SQL = d.UnionAll(parts)
	trip.Summarized = canIncludeSummary(t)
	return trip, true
}

// predictInsertID predicts the last insert ID that the INSERT reports. That is the first generated value of the AUTO_INCREMENT
// column, or the last explicit value if none is generated. certain is false if the ID cannot be predicted.
func (p Plan) predictInsertID(t Target) (trip OneTrip, certain bool) {
	i := slices.IndexFunc(t.Table.Columns, func(c schema.Column) bool { return c.AutoIncrement })
	if i < 0 {
		return trip, true
	}
	name := t.Table.Columns[i].Name
	columns := t.InsertColumns()
	if !containsFold(columns, name) {
		return OneTrip{GeneratesID: true}, true
	}
	for _, row := range t.Statement.Rows {
		v := valueOf(columns, row, name)
		id, err := dialect.Int(p.Given(v))
		isInteger := err == nil
		switch {
		case v.Kind == sqlparse.ValueNull, v.Kind == sqlparse.ValueParam && p.Given(v) == nil:
			trip.GeneratesID = true
		case v.Kind == sqlparse.ValueDefault, isInteger && id == 0:
			trip.GeneratesID = true
			trip.ZeroGenerates = true
		case isInteger && t.Table.IsKey(name):
			// For a key column, the after image proves that the value was stored as given.
			trip.ID = id
		default:
			return trip, false
		}
	}
	return trip, true
}
