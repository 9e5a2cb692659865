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

// argumentFormat is what a DSN says about how the driver sends arguments.
type argumentFormat struct {
	// interpolates means that it writes them into the text.
	interpolates bool
	location     *time.Location
	truncate     time.Duration
}

func formatOf(cfg *mysql.Config) argumentFormat {
	dsn := cfg.FormatDSN() // timeTruncate has no exported field
	options, _ := url.ParseQuery(dsn[strings.LastIndex(dsn, "?")+1:])
	truncate, _ := time.ParseDuration(options.Get("timeTruncate")) // 0 if it is absent
	return argumentFormat{cfg.InterpolateParams, cmp.Or(cfg.Loc, time.UTC), truncate}
}

// binder joins statements to one text in which each argument means what it would in a statement of its own.
//
// A literal does not always mean that: MySQL adds the parameter '0.1' to a DECIMAL exactly, and the literal as a DOUBLE.
// So the server binds the arguments, by SET, PREPARE and EXECUTE … USING. Where the driver would interpolate, it does so
// here too.
type binder struct {
	argumentFormat
	checks, prepares []string
	// body has the statements that follow those.
	body []byte
	// assignments set the variables, and each begins with a comma.
	assignments []byte
	variables   int
	// kept is nil if all statements are prepared for this text only. temporary counts those that are.
	kept      *keptStatements
	uses      []keptUse
	temporary int
	// cost estimates the server's work for the variables.
	cost int
	// checkArgs and args are left for the driver to interpolate, which takes up to argBytes.
	checkArgs, args []any
	argBytes        int
}

// The cost of binding is counted in bytes of text. At maxCost, the server takes about 0.4 ms longer than with the driver's
// binding, which is about what the saved round trips are worth.
const (
	variableCost, backslashCost = 256, 256
	maxCost                     = 64 << 10
)

// failIf has the text fail before its statements, by an overflow, if a condition holds. That saves asking for settings,
// which may also change unseen.
func (b *binder) failIf(condition string, args ...any) {
	b.setFirst(overflowIf(condition), args...)
}

// setFirst adds an assignment to the beginning of the text, unless that has it.
func (b *binder) setFirst(assignment string, args ...any) {
	if !slices.Contains(b.checks, assignment) {
		b.checks = append(slices.Grow(b.checks, 2), assignment) // most texts have two or none
		b.checkArgs = append(b.checkArgs, args...)
	}
}

// overflowIf returns an assignment that fails if a condition holds.
func overflowIf(condition string) string {
	return "@qiao_check = " + nearOverflow + " + 100 * (" + condition + ")"
}

// sameCharacterSets fails in a session where literals would not keep their bytes.
var sameCharacterSets = overflowIf("@@character_set_client <> @@character_set_connection")

// nearOverflow is a little less than 2^64. The server quotes it in its error, which tells a check from a statement.
const nearOverflow = "18446744073709551557"

// failedCheck reports whether err comes from failIf.
func failedCheck(err error) bool {
	const overflow = 1690
	return wrap.MySQLNumber(err) == overflow && strings.Contains(err.Error(), nearOverflow)
}

// Errors of EXECUTE.
const errWrongArguments, errUnknownStatement, errReprepare = 1210, 1243, 1615

// refusedExecute reports whether EXECUTE has refused to start a statement. It converts less than the binary protocol, and
// a statement that was kept may be gone or outdated.
func refusedExecute(err error) bool {
	switch wrap.MySQLNumber(err) {
	case errWrongArguments, errUnknownStatement:
		return strings.Contains(err.Error(), "EXECUTE")
	case errReprepare:
		return true
	}
	return false
}

// add reports whether the statement can be a part of the text. named are its arguments as the driver converts them.
func (b *binder) add(p Part, named []driver.NamedValue) bool {
	query := strings.TrimRight(p.SQL, "; \t\r\n")
	args := valuesOf(named)
	if p.Literals {
		if text, ok := appendInlined(make([]byte, 0, shortText), query, args, false); ok {
			b.body = appendStatement(b.body, text)
			return true
		}
	}
	if b.interpolates && len(args) > 0 {
		return b.addInterpolated(query, args)
	}
	return b.addPrepared(query, args)
}

// appendStatement adds a statement to a text, which may be empty or end in a comment.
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

func (b *binder) addInterpolated(query string, args []any) bool {
	const longestNumberOrTime = 32
	for _, arg := range args {
		text, _ := textOf(arg)
		b.argBytes += 2*len(text) + longestNumberOrTime
	}
	if condition, possible := misreading(query, args); possible {
		b.failIf(condition.SQL, condition.Args...)
	}
	b.args = append(b.args, args...)
	b.body = appendStatement(b.body, query)
	return IsSingle(query)
}

func (b *binder) addPrepared(query string, args []any) bool {
	b.cost += costOf(query)
	for _, arg := range args {
		b.cost += costOf(arg)
	}
	if b.cost > maxCost || hasOddCount(query, args) {
		return false
	}
	b.setFirst(sameCharacterSets)
	name, prepared := b.nameOf(query, args)
	if !prepared {
		b.prepares = append(b.prepares, string(appendVariable([]byte("PREPARE "+name+" FROM "), b.variables)))
		b.assign(query)
	}
	execute := append(make([]byte, 0, shortText), "EXECUTE "+name...)
	separator := " USING "
	for _, arg := range args {
		execute = appendVariable(append(execute, separator...), b.variables)
		separator = ", "
		if !b.assign(arg) {
			return false
		}
	}
	b.body = appendStatement(b.body, execute)
	return true
}

// nameOf returns the name by which a statement is executed, and whether the session has prepared it already.
func (b *binder) nameOf(query string, args []any) (name string, prepared bool) {
	if b.kept != nil && len(args) > 0 { // otherwise its values are in its text
		check := b.kept.sessionCheck()
		if use, ok := b.kept.take(query, args, b.uses); ok {
			if len(b.uses) == 0 {
				b.setFirst(check)
			}
			b.uses = append(b.uses, use)
			return keptName(use.slot), use.prepared
		}
	}
	b.temporary++
	return statementName(b.temporary - 1), false
}

func costOf(value any) int {
	text, _ := textOf(value)
	return variableCost + len(text) + backslashCost*strings.Count(text, `\`)
}

// assign gives the next variable a value, and reports whether that has an expression.
func (b *binder) assign(value any) (ok bool) {
	if b.assignments == nil {
		b.assignments = make([]byte, 0, shortText)
	}
	b.assignments = appendVariable(append(b.assignments, ", "...), b.variables)
	b.variables++
	b.assignments, ok = b.appendExpression(append(b.assignments, " = "...), value)
	return ok
}

// bound returns all statements of the text, and reports whether they are short enough.
func (b *binder) bound() (Bound, bool) {
	all := Bound{body: b.body, leaves: bindings{b.variables, b.temporary}, uses: b.uses}
	if len(b.checks) > 0 { // variables and prepares always come with sameCharacterSets
		set := "SET " + strings.Join(b.checks, ", ") + string(b.assignments)
		all.setup = append([]string{set}, b.prepares...)
	}
	for i, arg := range slices.Concat(b.checkArgs, b.args) {
		all.args = append(all.args, driver.NamedValue{Ordinal: i + 1, Value: arg})
	}
	size := b.argBytes + len(b.body)
	for _, statement := range all.setup {
		size += len(statement)
	}
	return all, size <= maxInlined
}

// appendExpression appends an expression with the value and the type that the driver gives an argument in the binary protocol.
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
		return strconv.AppendFloat(dst, v, 'e', -1, 64), !math.IsNaN(v) && !math.IsInf(v, 0) && (v != 0 || !math.Signbit(v))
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

// textOf returns an argument that the driver sends as a string.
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

// appendQuoted appends an expression for the bytes of a text, in any character set and sql_mode. No multibyte character
// contains a quote, so doubling it is safe. A backslash may be the end of a character, an escape or itself, so it stands apart.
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
		if part != "" { // which may mean NULL
			parts = append(parts, "'"+part+"'")
		}
	}
	return append(dst, "CONCAT("+strings.Join(parts, ",")+")"...)
}

// appendInQuotes escapes nothing.
func appendInQuotes[T string | blob](dst []byte, text T) []byte {
	dst = append(dst, '\'')
	dst = append(dst, text...)
	return append(dst, '\'')
}
