package pipeline

import (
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
	"unicode"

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
// So the server binds the arguments, by SET, PREPARE and EXECUTE … USING. The next text replaces those variables and
// statements. Where the driver would interpolate, it does so here too.
type binder struct {
	argumentFormat
	assignments, prepares, statements []string
	// args are left for the driver to interpolate, which takes up to argBytes.
	args     []driver.Value
	argBytes int
}

// failIf has the text fail before its statements, by an overflow, if a condition holds. That saves asking for settings,
// which may also change unseen.
func (b *binder) failIf(condition string) {
	if check := "@qiao_check = " + nearOverflow + " + 100 * (" + condition + ")"; !slices.Contains(b.assignments, check) {
		b.assignments = append(b.assignments, check)
	}
}

// nearOverflow is a little less than 2^64. The server quotes it in its error, which tells a check from a statement.
const nearOverflow = "18446744073709551557"

// failedCheck reports whether err comes from failIf.
func failedCheck(err error) bool {
	const overflow = 1690
	return wrap.MySQLNumber(err) == overflow && strings.Contains(err.Error(), nearOverflow)
}

// add reports whether the statement can be a part of the text. args are its arguments as the driver converts them.
func (b *binder) add(p Part, args []driver.NamedValue) bool {
	query, values := strings.TrimRight(p.SQL, "; \t\r\n"), make([]any, len(args))
	for i, arg := range args {
		values[i] = arg.Value
	}
	if p.Literals {
		if text, ok := inlined(query, values); ok {
			b.statements = append(b.statements, text)
			return true
		}
	}
	if b.interpolates && len(args) > 0 {
		return b.addInterpolated(query, values)
	}
	return b.addPrepared(query, values)
}

func (b *binder) addInterpolated(query string, args []any) bool {
	const longestNumberOrTime = 32
	ascii := isASCII(query)
	for _, arg := range args {
		text, _ := textOf(arg)
		ascii = ascii && isASCII(text)
		b.args, b.argBytes = append(b.args, arg), b.argBytes+2*len(text)+longestNumberOrTime
	}
	if !ascii { // in these, a byte of text can swallow the backslash with which the driver escapes a quote
		b.failIf("@@character_set_client IN ('big5', 'cp932', 'gb18030', 'gbk', 'sjis')")
	}
	b.statements = append(b.statements, query)
	return IsSingle(query)
}

func (b *binder) addPrepared(query string, args []any) bool {
	b.failIf("@@character_set_client <> @@character_set_connection") // literals would not keep their bytes
	name := "qiao_" + strconv.Itoa(len(b.prepares))
	b.prepares = append(b.prepares, "PREPARE "+name+" FROM "+b.variable(quoted(query)))
	variables := make([]string, len(args))
	for i, arg := range args {
		value, ok := b.expression(arg)
		if !ok {
			return false
		}
		variables[i] = b.variable(value)
	}
	if len(args) > 0 {
		name += " USING " + strings.Join(variables, ", ")
	}
	b.statements = append(b.statements, "EXECUTE "+name)
	return true
}

func (b *binder) variable(value string) string {
	name := "@qiao_" + strconv.Itoa(len(b.assignments))
	b.assignments = append(b.assignments, name+" = "+value)
	return name
}

// script lists all statements of the text.
func (b *binder) script() (all []string) {
	if len(b.assignments) > 0 {
		all = []string{"SET " + strings.Join(b.assignments, ", ")}
	}
	return slices.Concat(all, b.prepares, b.statements)
}

// text puts a statement before all others. It reports whether the result is short enough.
func (b *binder) text(first string) (string, bool) {
	text := first + "\n;" + strings.Join(b.script(), "\n;") // a statement may end in a comment
	return text, len(text)+b.argBytes <= maxInlined
}

// expression has the value and the type that the driver gives an argument in the binary protocol.
func (f argumentFormat) expression(arg any) (string, bool) {
	switch v := arg.(type) {
	case nil:
		return "NULL", true
	case bool:
		return strconv.FormatBool(v), true
	case int64:
		return strconv.FormatInt(v, 10), true
	case uint64:
		return "CAST(" + strconv.FormatUint(v, 10) + " AS UNSIGNED)", true
	case float64:
		return strconv.FormatFloat(v, 'e', -1, 64), !math.IsNaN(v) && !math.IsInf(v, 0) && (v != 0 || !math.Signbit(v))
	case time.Time:
		if v.IsZero() {
			return "'0000-00-00'", true
		}
		v = v.In(f.location).Truncate(f.truncate)
		return quoted(strings.TrimSuffix(v.Format("2006-01-02 15:04:05.999999999"), " 00:00:00")), v.Year() >= 1 && v.Year() <= 9999
	}
	if v := reflect.ValueOf(arg); v.Kind() == reflect.Slice && v.IsNil() {
		return "NULL", true
	}
	text, ok := textOf(arg)
	if !ok || len(text) > maxInlined {
		return "", false
	}
	return quoted(text), true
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

// quoted is an expression for the bytes of a text, in any character set and sql_mode. No multibyte character contains
// a quote, so doubling it is safe. A backslash may be the end of a character, an escape or itself, so it stands apart.
func quoted(text string) string {
	text = strings.ReplaceAll(text, "'", "''")
	if !strings.Contains(text, `\`) {
		return "'" + text + "'"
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
	return "CONCAT(" + strings.Join(parts, ",") + ")"
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}
