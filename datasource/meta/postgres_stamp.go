package meta

import ()

// This file recognizes PostgreSQL triggers that only "stamp" a row, that is, set
// columns to the current time:
//
//	BEGIN NEW.updated_at := now(); RETURN NEW; END
//
// AT accepts such triggers, whereas other triggers may endanger a rollback. The
// parser works on a triggerBody, which is a stream of lower-case tokens. Its take
// methods consume the given tokens if they come next, and report whether they did.
// b.row is the variable that holds the new row, usually "new".

// postgresClockFunctions and postgresClockKeywords are the functions and keywords that return the current time.
var (
	postgresClockFunctions = []string{"now", "clock_timestamp", "statement_timestamp", "transaction_timestamp"}
	postgresClockKeywords  = []string{"current_timestamp", "localtimestamp", "current_date"}
)

// postgresStampedColumns returns the columns that a PL/pgSQL trigger function sets to the current time, or nil if it does
// anything else. The assignments may be inside an IF that tests whether the row has changed.
func postgresStampedColumns(text string) (columns []string) {
	b, ok := tokenizeBody(postgresLanguage, text)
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
	inIf := b.take("if")
	if inIf && (!b.takeRowChangedTest() || !b.take("then")) {
		return nil
	}
	for len(b.rest) > 0 && b.rest[0] == b.row {
		column, ok := b.takeClockAssignment()
		if !ok || !b.take(";") {
			return nil
		}
		columns = append(columns, column)
	}
	if inIf && !b.takeWords("end if ;") {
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
func (b *triggerBody) takeRowCopy() (variable string, ok bool) {
	variable, ok = b.takeName()
	if !ok || variable == "new" || variable == "old" {
		return "", false
	}
	if !b.takeWords("record ; begin") {
		return "", false
	}
	return variable, b.take(variable) && b.takeOneOf(":=", "=") && b.takeWords("new ;")
}

// takePostgresClock consumes an expression for the current time that does not depend on the row.
func (b *triggerBody) takePostgresClock() bool {
	switch {
	case b.take("("):
		if !b.takePostgresClock() || !b.take(")") {
			return false
		}
	case b.takeWords("cast ("):
		if !b.takePostgresClock() || !b.take("as") || !b.takeTimeType() || !b.take(")") {
			return false
		}
	case b.takeWords("timezone ("), b.takeWords("date_trunc ("):
		if !b.takeString() || !b.take(",") || !b.takePostgresClock() || !b.take(")") {
			return false
		}
	case b.takeWords("extract ( epoch from"):
		if !b.takePostgresClock() || !b.take(")") {
			return false
		}
	case b.takeOneOf(postgresClockKeywords...):
		b.skipPrecision()
	default:
		b.takeWords("pg_catalog .")
		if !b.takeOneOf(postgresClockFunctions...) || !b.takeWords("( )") {
			return false
		}
	}

	// Any number of casts and conversions may follow.
	for {
		switch {
		case b.take("::"):
			if !b.takeTimeType() {
				return false
			}
		case b.takeWords("at time zone"):
			if !b.takeString() {
				return false
			}
		case b.takeWords("* 1000"): // milliseconds
		default:
			return true
		}
	}
}

// skipPrecision consumes a fractional-second precision such as (3), if one comes next.
func (b *triggerBody) skipPrecision() {
	if len(b.rest) > 2 && b.rest[0] == "(" && isNumber(b.rest[1]) && b.rest[2] == ")" {
		b.rest = b.rest[3:]
	}
}

// takeTimeType consumes the name of a date or timestamp type, or of an integer type, which can hold a Unix time.
func (b *triggerBody) takeTimeType() bool {
	if b.takeOneOf("bigint", "int8", "integer", "int") {
		return true
	}
	if !b.takeOneOf("timestamp", "timestamptz", "date") {
		return false
	}
	b.skipPrecision()
	if b.takeOneOf("with", "without") {
		return b.takeWords("time zone")
	}
	return true
}

// takeRowChangedTest consumes a condition such as NEW IS DISTINCT FROM OLD.
func (b *triggerBody) takeRowChangedTest() bool {
	if b.take("(") {
		return b.takeRowChangedTest() && b.take(")")
	}
	return (b.takeWholeRow("new") && b.takeWords("is distinct from") && b.takeWholeRow("old")) ||
		(b.takeWholeRow("old") && b.takeWords("is distinct from") && b.takeWholeRow("new"))
}

// takeWholeRow consumes a reference to a whole row. For the row "new", that is ROW(new.*), new.* or new.
func (b *triggerBody) takeWholeRow(row string) bool {
	if b.take("row", "(", row, ".", "*", ")") || b.take(row, ".", "*") {
		return true
	}
	return b.take(row)
}

// testsRowChanged reports whether a trigger's WHEN clause tests only whether the row has changed.
func testsRowChanged(when string) bool {
	b, ok := tokenizeBody(postgresLanguage, when)
	return ok && b.take("when") && b.takeRowChangedTest() && len(b.rest) == 0
}
