package meta

import ()

// postgresClockFunctions and postgresClockKeywords are the functions and keywords that return the current time.
var (
	postgresClocks = []string{"now", "clock_timestamp", "statement_timestamp", "transaction_timestamp"}
	postgresWords  = []string{"current_timestamp", "localtimestamp", "current_date"}
)

// postgresStamp returns the columns that a PL/pgSQL trigger function sets to the current time, or nil if it does
// anything else. The assignments may be inside an IF that tests whether the row has changed.
func postgresStamp(text string) (columns []string) {
	b, ok := newBody(postgresLanguage, text)
	if !ok {
		return nil
	}
	if b.take("declare") { // a copy of the row, as in the functions that Hasura generates
		copied, ok := b.takeRowCopy()
		if !ok {
			return nil
		}
		b.row = copied
	} else if !b.take("begin") {
		return nil
	}
	asks := b.take("if")
	if asks && (!b.changes() || !b.take("then")) {
		return nil
	}
	for len(b.rest) > 0 && b.rest[0] == b.row {
		column, ok := b.assignment()
		if !ok || !b.take(";") {
			return nil
		}
		columns = append(columns, column)
	}
	if asks && !b.takes("end if ;") {
		return nil
	}
	if !b.take("return", b.row, ";", "end") {
		return nil
	}
	b.take(";") // optional
	if len(b.rest) > 0 {
		return nil
	}
	return columns
}

// takeRowCopy consumes the declaration and initialization of a copy of NEW, and returns the name of the variable.
// An example is "_new record; BEGIN _new := NEW;".
func (b *body) takeRowCopy() (variable string, ok bool) {
	variable, ok = b.name()
	if !ok || variable == "new" || variable == "old" {
		return "", false
	}
	if !b.takes("record ; begin") {
		return "", false
	}
	return variable, b.take(variable) && b.oneOf(":=", "=") && b.takes("new ;")
}

// postgresClock consumes an expression for the current time that does not depend on the row.
func (b *body) postgresClock() bool {
	switch {
	case b.take("("):
		if !b.postgresClock() || !b.take(")") {
			return false
		}
	case b.takes("cast ("):
		if !b.postgresClock() || !b.take("as") || !b.time() || !b.take(")") {
			return false
		}
	case b.takes("timezone ("), b.takes("date_trunc ("):
		if !b.text() || !b.take(",") || !b.postgresClock() || !b.take(")") {
			return false
		}
	case b.takes("extract ( epoch from"):
		if !b.postgresClock() || !b.take(")") {
			return false
		}
	case b.oneOf(postgresWords...):
		b.precision()
	default:
		b.takes("pg_catalog .")
		if !b.oneOf(postgresClocks...) || !b.takes("( )") {
			return false
		}
	}

	// Any number of casts and conversions may follow.
	for {
		switch {
		case b.take("::"):
			if !b.time() {
				return false
			}
		case b.takes("at time zone"):
			if !b.text() {
				return false
			}
		case b.takes("* 1000"): // milliseconds
		default:
			return true
		}
	}
}

// precision consumes a fractional-second precision such as (3), if one comes next.
func (b *body) precision() {
	if len(b.rest) > 2 && b.rest[0] == "(" && isNumber(b.rest[1]) && b.rest[2] == ")" {
		b.rest = b.rest[3:]
	}
}

// time consumes the name of a date or timestamp type, or of an integer type, which can hold a Unix time.
func (b *body) time() bool {
	if b.oneOf("bigint", "int8", "integer", "int") {
		return true
	}
	if !b.oneOf("timestamp", "timestamptz", "date") {
		return false
	}
	b.precision()
	if b.oneOf("with", "without") {
		return b.takes("time zone")
	}
	return true
}

// changes consumes a condition such as NEW IS DISTINCT FROM OLD.
func (b *body) changes() bool {
	if b.take("(") {
		return b.changes() && b.take(")")
	}
	return (b.wholeRow("new") && b.takes("is distinct from") && b.wholeRow("old")) ||
		(b.wholeRow("old") && b.takes("is distinct from") && b.wholeRow("new"))
}

// takeWholeRow consumes a reference to a whole row. For the row "new", that is ROW(new.*), new.* or new.
func (b *body) wholeRow(row string) bool {
	if b.take("row", "(", row, ".", "*", ")") || b.take(row, ".", "*") {
		return true
	}
	return b.take(row)
}

// asksForChange reports whether a trigger's WHEN clause tests only whether the row has changed.
func asksForChange(when string) bool {
	b, ok := newBody(postgresLanguage, when)
	return ok && b.take("when") && b.changes() && len(b.rest) == 0
}
