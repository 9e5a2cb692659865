package pipeline

import (
	"bytes"
	"cmp"
	"database/sql/driver"
	"encoding/json"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// argumentFormat holds the DSN settings that affect how the driver sends arguments.
type argumentFormat struct {
	// interpolates is true if the driver writes arguments into the SQL text (interpolateParams=true).
	interpolates bool
	location     *time.Location
	truncate     time.Duration
}

func formatOf(cfg *mysql.Config) argumentFormat {
	dsn := cfg.FormatDSN() // Parse the DSN, because timeTruncate has no exported field.
	options, _ := url.ParseQuery(dsn[strings.LastIndex(dsn, "?")+1:])
	truncate, _ := time.ParseDuration(options.Get("timeTruncate")) // 0 if it is absent
	return argumentFormat{interpolates: cfg.InterpolateParams, location: cmp.Or(cfg.Loc, time.UTC), truncate: truncate}
}

// binder joins several statements and their arguments into one multi-statement text. Each argument keeps the meaning
// that it would have if the driver sent its statement alone.
//
// Replacing arguments with literals is not always enough. For example, MySQL adds the parameter '0.1' to a DECIMAL
// exactly, but converts the literal '0.1' to a DOUBLE first. So the binder normally lets the server bind the arguments.
// In simplified form:
//
//	SET @qiao_0 = 'UPDATE t SET n = n + ?', @qiao_1 = '0.1';
//	PREPARE qiao_0 FROM @qiao_0;
//	EXECUTE qiao_0 USING @qiao_1
//
// If the DSN makes the driver interpolate arguments, the binder leaves them to the driver here too.
type binder struct {
	argumentFormat
	// checks holds the first assignments of the opening SET statement (see addCheck).
	checks []string
	// prepares holds the PREPARE statements that follow the SET.
	prepares []string
	// body holds the statements that follow the SET and PREPARE statements.
	body []byte
	// assignments is the part of the SET statement that sets the user variables. Each assignment begins with a comma.
	assignments []byte
	// variableCount is the number of user variables assigned so far.
	variableCount int
	// cache is the connection's cache of prepared statements. If it is nil, all statements are prepared for this text
	// only.
	cache *preparedCache
	// uses lists the statements of this text that use the cache.
	uses []slotUse
	// temporaryCount counts the statements that are prepared for this text only.
	temporaryCount int
	// cost estimates the server's work for the user variables. See maxCost.
	cost int
	// checkArgs and args are the arguments of checks and body that the driver will interpolate.
	checkArgs, args []any
	// argBytes is an upper bound on the length of args after interpolation.
	argBytes int
}

// The cost of binding through user variables is measured in equivalent bytes of SQL text. At maxCost, the server takes
// about 0.4 ms longer than with the driver's own binding. That is roughly the time that the saved round trips are
// worth, so more expensive statements are left to the driver.
const (
	variableCost  = 256
	backslashCost = 256
	maxCost       = 64 << 10
)

// failIf makes the text fail with an overflow error if an SQL condition is true, before any statement of the body runs.
// Checking session settings this way saves a round trip, and still works if the application changes them without AT
// noticing.
func (b *binder) failIf(condition string, args ...any) {
	b.addCheck(overflowIf(condition), args...)
}

// addCheck adds an assignment to the SET statement at the start of the text, unless it is already there.
func (b *binder) addCheck(assignment string, args ...any) {
	if !slices.Contains(b.checks, assignment) {
		b.checks = append(slices.Grow(b.checks, 2), assignment) // most texts have two checks or none
		b.checkArgs = append(b.checkArgs, args...)
	}
}

// overflowIf returns an assignment for a SET statement that fails with an integer overflow if the SQL condition is
// true.
func overflowIf(condition string) string {
	return "@qiao_check = " + nearOverflow + " + 100 * (" + condition + ")"
}

// sameCharacterSets is a check that fails if the session would convert string literals to another character set, and so
// change their bytes.
var sameCharacterSets = overflowIf("@@character_set_client <> @@character_set_connection")

// nearOverflow is slightly less than 2^64. The server quotes the number in its error message, which distinguishes a
// failed check from an overflow in the application's statement.
const nearOverflow = "18446744073709551557"

// isFailedCheck reports whether err was raised by a check from overflowIf.
func isFailedCheck(err error) bool {
	const overflow = 1690
	return wrap.MySQLNumber(err) == overflow && strings.Contains(err.Error(), nearOverflow)
}

// MySQL error numbers that EXECUTE can return.
const (
	errWrongArguments   = 1210
	errUnknownStatement = 1243
	errReprepare        = 1615
)

// isRefusedExecute reports whether EXECUTE failed before it started the statement. This happens because EXECUTE converts
// fewer argument types than the binary protocol, or because a cached statement is gone or outdated.
func isRefusedExecute(err error) bool {
	switch wrap.MySQLNumber(err) {
	case errWrongArguments, errUnknownStatement:
		return strings.Contains(err.Error(), "EXECUTE")
	case errReprepare:
		return true
	}
	return false
}

// add appends a statement to the text. named holds its arguments after the driver's conversion. If add returns false,
// the statement cannot be part of a text, and the binder must not be used further.
func (b *binder) add(p Part, named []driver.NamedValue) bool {
	query := strings.TrimRight(p.SQL, "; \t\r\n")
	args := valuesOf(named)
	if p.Literals {
		if text, ok := appendInlined(make([]byte, 0, shortText), query, args, false /* allowBlobs */); ok {
			b.body = appendStatement(b.body, text)
			return true
		}
	}
	if b.interpolates && len(args) > 0 {
		return b.addInterpolated(query, args)
	}
	return b.addPrepared(query, args)
}

// appendStatement appends a statement to a text, which may be empty. It puts a newline before the semicolon, because
// the text may end in a line comment.
func appendStatement[T string | []byte](text []byte, statement T) []byte {
	if len(text) > 0 {
		text = append(text, "\n;"...)
	}
	return append(text, statement...)
}

func valuesOf(args []driver.NamedValue) []any {
	values := make([]any, len(args))
	for i, arg := range args {
		values[i] = arg.Value
	}
	return values
}

// addInterpolated appends a statement whose arguments the driver will interpolate. If the session could misread the
// driver's escaping, it adds a check for that (see unsafeEscapingCondition).
func (b *binder) addInterpolated(query string, args []any) bool {
	const longestNumberOrTime = 32
	for _, arg := range args {
		text, _ := textOf(arg)
		b.argBytes += 2*len(text) + longestNumberOrTime
	}
	if condition, possible := unsafeEscapingCondition(query, args); possible {
		b.failIf(condition.SQL, condition.Args...)
	}
	b.args = append(b.args, args...)
	b.body = appendStatement(b.body, query)
	return IsSingle(query)
}

// addPrepared appends an EXECUTE of the statement with its arguments in user variables, and a PREPARE if the statement
// is not cached.
func (b *binder) addPrepared(query string, args []any) bool {
	b.cost += costOf(query)
	for _, arg := range args {
		b.cost += costOf(arg)
	}
	if b.cost > maxCost || hasNonIntegerLimit(query, args) {
		return false
	}
	b.addCheck(sameCharacterSets)

	name, prepared := b.chooseStatementName(query, args)
	if !prepared {
		// PREPARE reads the statement's text from the next user variable.
		prepare := appendVariable([]byte("PREPARE "+name+" FROM "), b.variableCount)
		b.prepares = append(b.prepares, string(prepare))
		b.assign(query)
	}

	execute := append(make([]byte, 0, shortText), "EXECUTE "+name...)
	separator := " USING "
	for _, arg := range args {
		execute = appendVariable(append(execute, separator...), b.variableCount)
		separator = ", "
		if !b.assign(arg) {
			return false
		}
	}
	b.body = appendStatement(b.body, execute)
	return true
}

// chooseStatementName chooses the name of the prepared statement for query, and reports whether the session has already prepared it.
func (b *binder) chooseStatementName(query string, args []any) (name string, prepared bool) {
	if b.cache != nil && len(args) > 0 {
		// A statement without arguments has its values in its text, so it is not worth caching.
		check := b.cache.sessionCheck()
		if use, ok := b.cache.assignSlot(query, args, b.uses); ok {
			if len(b.uses) == 0 {
				b.addCheck(check)
			}
			b.uses = append(b.uses, use)
			return slotName(use.slot), use.prepared
		}
	}
	name = statementName(b.temporaryCount)
	b.temporaryCount++
	return name, false
}

// costOf estimates the server's work for one user variable that holds value. See maxCost.
func costOf(value any) int {
	text, _ := textOf(value)
	return variableCost + len(text) + backslashCost*strings.Count(text, `\`)
}

// assign sets the next user variable to value. It returns false if value cannot be written as an SQL expression.
func (b *binder) assign(value any) (ok bool) {
	if b.assignments == nil {
		b.assignments = make([]byte, 0, shortText)
	}
	b.assignments = appendVariable(append(b.assignments, ", "...), b.variableCount)
	b.variableCount++
	b.assignments, ok = b.appendExpression(append(b.assignments, " = "...), value)
	return ok
}

// assemble returns the assembled statements, and reports whether their total length is within maxInlined.
func (b *binder) assemble() (Bound, bool) {
	assembled := Bound{body: b.body, leftover: bindings{variables: b.variableCount, statements: b.temporaryCount}, uses: b.uses}
	if len(b.checks) > 0 {
		// addPrepared always adds the check sameCharacterSets, so there are no variables or PREPAREs without checks.
		set := "SET " + strings.Join(b.checks, ", ") + string(b.assignments)
		assembled.setup = append([]string{set}, b.prepares...)
	}
	for i, arg := range slices.Concat(b.checkArgs, b.args) {
		assembled.args = append(assembled.args, driver.NamedValue{Ordinal: i + 1, Value: arg})
	}
	size := b.argBytes + len(b.body)
	for _, statement := range assembled.setup {
		size += len(statement)
	}
	return assembled, size <= maxInlined
}

// appendExpression appends an SQL expression with the same value and type that the driver would give arg in the binary
// protocol. It returns false if there is no such expression, as for NaN.
func (f argumentFormat) appendExpression(dst []byte, arg any) ([]byte, bool) {
	switch v := arg.(type) {
	case nil:
		return append(dst, "NULL"...), true
	case bool:
		return strconv.AppendBool(dst, v), true
	case int64:
		return strconv.AppendInt(dst, v, 10), true
	case uint64:
		dst = strconv.AppendUint(append(dst, "CAST("...), v, 10)
		return append(dst, " AS UNSIGNED)"...), true
	case float64:
		isFinite := !math.IsNaN(v) && !math.IsInf(v, 0)
		isNegativeZero := v == 0 && math.Signbit(v)
		return strconv.AppendFloat(dst, v, 'e', -1, 64), isFinite && !isNegativeZero
	case time.Time:
		if v.IsZero() {
			return append(dst, "'0000-00-00'"...), true
		}
		v = v.In(f.location).Truncate(f.truncate)
		dst = v.AppendFormat(append(dst, '\''), "2006-01-02 15:04:05.999999999")
		dst = bytes.TrimSuffix(dst, []byte(" 00:00:00"))
		return append(dst, '\''), v.Year() >= 1 && v.Year() <= 9999
	}
	if v := reflect.ValueOf(arg); v.Kind() == reflect.Slice && v.IsNil() {
		return append(dst, "NULL"...), true
	}
	text, ok := textOf(arg)
	return appendQuoted(dst, text), ok
}

// textOf returns the content of an argument that the driver sends as a string. It returns false for other types.
func textOf(arg any) (string, bool) {
	switch v := arg.(type) {
	case string:
		return v, true
	case []byte:
		return string(v), true
	case json.RawMessage:
		return string(v), true
	}
	return "", false
}

// appendQuoted appends an SQL expression that yields exactly the bytes of text, in any character set and sql_mode.
//
// Doubling a single quote is always safe, because no multibyte character contains that byte. A backslash is ambiguous:
// it can be the last byte of a multibyte character, an escape, or a literal backslash. So the text is split at each
// backslash, and the backslash gets an expression of its own that works in every mode.
func appendQuoted(dst []byte, text string) []byte {
	text = strings.ReplaceAll(text, "'", "''")
	if !strings.Contains(text, `\`) {
		return appendInQuotes(dst, text)
	}
	var parts []string
	for i, part := range strings.Split(text, `\`) {
		if i > 0 {
			parts = append(parts, `LEFT('\\',1)`)
		}
		if part != "" { // Omit empty strings, which mean NULL in some SQL modes.
			parts = append(parts, "'"+part+"'")
		}
	}
	return append(dst, "CONCAT("+strings.Join(parts, ",")+")"...)
}

// appendInQuotes appends text in single quotes, without escaping it.
func appendInQuotes[T string | blob](dst []byte, text T) []byte {
	dst = append(dst, '\'')
	dst = append(dst, text...)
	return append(dst, '\'')
}
