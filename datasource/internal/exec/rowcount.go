package exec

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// rowCountCall matches a call that asks for the row count. It also matches string literals, to skip them.
var rowCountCall = regexp.MustCompile(`(?is)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\b(row_count|changes)\s*\(\s*\)`)

// asksAboutLastWrite reports whether st calls a function such as MySQL's ROW_COUNT, which would describe one of the
// statements that AT has sent after c.lastWrite.
func (c *Conn) asksAboutLastWrite(st *sqlparse.Statement) bool {
	return c.lastWrite != nil && slices.ContainsFunc(st.Calls, func(call sqlparse.Call) bool {
		return c.dialect.LastStatementFunction(strings.ToLower(call.Name), false /* autocommit */) != ""
	})
}

// inlineRowCount replaces the calls that ask for the row count of c.lastWrite by their value. If that fails, it returns
// r, which is then refused.
func (c *Conn) inlineRowCount(r Request) Request {
	if !c.asksAboutLastWrite(r.Parsed) {
		return r
	}
	count, err := c.lastWrite.RowsAffected()
	if err != nil {
		return r
	}
	inlined := r
	inlined.SQL = rowCountCall.ReplaceAllStringFunc(r.SQL, func(match string) string {
		if !strings.HasSuffix(match, ")") {
			return match
		}
		return strconv.FormatInt(count, 10)
	})
	inlined.Parsed, err = c.parseCached(inlined.SQL)
	if err != nil {
		return r
	}
	return inlined
}
