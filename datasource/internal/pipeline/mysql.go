package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// scriptConn wraps a connection of go-sql-driver/mysql, and implements Pipeline, Batcher, Changer, Scripter and
// Rationer. The driver cannot pipeline requests at the protocol level, so scriptConn joins statements with semicolons
// into one multi-statement text, also called a script.
type scriptConn struct {
	mysqlConn
	format argumentFormat
	// leftover counts the user variables and temporary prepared statements that earlier texts have left in the session.
	leftover bindings
	// prepared is the cache of statements that earlier texts have prepared with the SQL command PREPARE.
	prepared preparedCache
	// callerCache is the caller's cache of prepared statements. It is nil unless Ration was called.
	callerCache StatementCache
	// scratch is reused by each call of Change.
	scratch scratch
}

// scratch holds buffers that save allocations in Change. They are large enough for typical statements.
type scratch struct {
	body [2 * shortText]byte
	args [32]driver.NamedValue
	row  [32]driver.Value
	// rows is a block of memory for results. Its elements are handed to the caller, and are never reused.
	rows [][]any
}

// End sends COMMIT or ROLLBACK.
func (c *scriptConn) End(ctx context.Context, statement string) error {
	_, err := c.mysqlConn.ExecContext(ctx, statement, nil)
	return err
}

// Accepts reports whether s can be part of a script, which requires that its
// arguments can be written as literals.
func (*scriptConn) Accepts(s dialect.Statement) bool {
	_, ok := inlineArguments(s.SQL, s.Args)
	return ok
}

// Queries sends the queries as one script, and returns the rows of each. The caller
// must have checked them with Accepts.
func (c *scriptConn) Queries(ctx context.Context, begin bool, queries []dialect.Statement) (answers [][][]any, err error) {
	var texts []string
	if begin {
		texts = append(texts, "START TRANSACTION")
	}
	resultSets := len(queries)
	if len(queries) > 1 && queries[len(queries)-1].SQL == "COMMIT" {
		// COMMIT has no result set. If it fails, closing the rows reports the error.
		resultSets--
	}
	for _, q := range queries {
		text, _ := inlineArguments(q.SQL, q.Args)
		texts = append(texts, text)
	}
	return c.queryResultSets(ctx, strings.Join(texts, "; "), nil, resultSets, readAll)
}

// rowReader reads all rows of the current result set. It does not close them, because more result sets may follow.
type rowReader func(driver.Rows) ([][]any, error)

// queryResultSets runs a multi-statement text that contains resultSetCount queries, and returns the rows of each. After
// an error it returns the results that were read completely.
func (c *scriptConn) queryResultSets(ctx context.Context, text string, args []driver.NamedValue, resultSetCount int, read rowReader) (answers [][][]any, err error) {
	rows, err := c.mysqlConn.QueryContext(ctx, text, args)
	if err != nil {
		return nil, err
	}
	defer func() { err = wrap.Also(err, rows.Close()) }()
	answers = make([][][]any, 0, resultSetCount)
	for i := range resultSetCount {
		if i > 0 {
			err = rows.(driver.RowsNextResultSet).NextResultSet()
			if errors.Is(err, io.EOF) {
				return answers, errTruncated
			}
			if err != nil {
				return answers, err
			}
		}
		answer, err := read(rows)
		if err != nil {
			return answers, err
		}
		answers = append(answers, answer)
	}
	return answers, nil
}

// readAll is a rowReader that keeps the driver's types.
func readAll(rows driver.Rows) ([][]any, error) { return wrap.ReadAll(resultSet{rows}) }

// resultSet wraps rows so that Close does nothing, which keeps them open for the next result set.
type resultSet struct{ driver.Rows }

func (resultSet) Close() error { return nil }

const (
	// maxInlinedBlob is the size of the largest []byte argument that is written into a text. Its literal can be up to twice
	// as long.
	maxInlinedBlob = 64 << 10
	// maxInlined is the maximum length of a statement with its arguments inlined. It is chosen so that a batch fits
	// into minPacket. The driver can split long arguments over several packets, but not a long text.
	maxInlined = 3 * maxInlinedBlob
	// minPacket is the smallest packet limit with which pipelining is enabled.
	minPacket = 1 << 20
	// shortText is an initial buffer capacity that is enough for most statements.
	shortText = 1 << 10
)

// CommitAfter sends the statement last and COMMIT as one script. If err is not nil,
// nothing was committed. commitErr is an error after which the outcome is unknown.
func (c *scriptConn) CommitAfter(ctx context.Context, last dialect.Statement) (err, commitErr error) {
	text, ok := appendInlined(make([]byte, 0, 4*shortText), last.SQL, last.Args, true /* allowBlobs */)
	if !ok {
		return errors.ErrUnsupported, nil
	}
	_, err = c.mysqlConn.ExecContext(ctx, string(text)+"; COMMIT", nil)
	if wrap.RefusedByMySQL(err) || errors.Is(err, driver.ErrBadConn) {
		return err, nil // The transaction has certainly not committed.
	}
	return nil, err // After any other error, the outcome is unknown.
}

// Inline returns query with its arguments written as literals, and false if that is not safe. Package sidepool uses it
// to save the round trip in which the driver would prepare the statement.
func (*scriptConn) Inline(query string, args []any) (string, bool) {
	return inlineArguments(query, args)
}

// inlineArguments replaces the placeholders of a single statement with literals. It returns false unless the result is certain
// to mean the same in every session. So it accepts only NULL, integers, and strings that need no escaping.
func inlineArguments(query string, args []any) (string, bool) {
	text, ok := appendInlined(make([]byte, 0, shortText), query, args, false /* allowBlobs */)
	if len(args) == 0 && ok {
		return query, true
	}
	return string(text), ok
}

// appendInlined implements inlineArguments, writing into the empty buffer text. It returns nil and false if the
// statement cannot be inlined. If allowBlobs is true, it also accepts []byte arguments, which must be meant for binary
// columns.
func appendInlined(text []byte, query string, args []any, allowBlobs bool) ([]byte, bool) {
	if strings.Contains(query, ";") || strings.Count(query, "?") != len(args) {
		return nil, false // The text may have several statements, or a question mark inside a string literal.
	}
	if hasNonIntegerLimit(query, args) {
		return nil, false
	}
	for _, arg := range args {
		before, after, _ := strings.Cut(query, "?")
		text = append(text, before...)
		endsInLetter := strings.TrimRightFunc(before, unicode.IsLetter) != before
		if endsInLetter {
			text = append(text, ' ') // separate the value from a keyword, as in "LIMIT?"
		}
		query = after
		switch v := arg.(type) {
		case nil:
			text = append(text, "NULL"...)
		case int64:
			text = strconv.AppendInt(text, v, 10)
		case uint64:
			text = strconv.AppendUint(text, v, 10)
		case []byte:
			if !allowBlobs || len(v) > maxInlinedBlob {
				return nil, false
			}
			// Most bytes are quoted rather than hex-encoded, so 5/4 of the length is usually enough.
			text = blob(v).appendLiteral(slices.Grow(text, len(v)*5/4+len(query)))
		case string:
			if strings.ContainsAny(v, "'\\;\x00") {
				return nil, false
			}
			text = appendInQuotes(text, v)
		default:
			return nil, false
		}
	}
	if len(text)+len(query) > maxInlined {
		return nil, false
	}
	return append(text, query...), true
}

// hasNonIntegerLimit reports whether a LIMIT or OFFSET placeholder has an argument that is not an integer, such as the string
// "10". The server converts these arguments only in the binary protocol.
func hasNonIntegerLimit(query string, args []any) bool {
	inLimit := false
	for _, arg := range args {
		var before string
		before, query, _ = strings.Cut(query, "?")
		before = strings.TrimRight(before, " \t\r\n,0123456789")
		if before != "" {
			// If only commas, digits and spaces precede the placeholder, it continues a list, as in "LIMIT ?, ?".
			word := before[len(strings.TrimRightFunc(before, unicode.IsLetter)):]
			inLimit = strings.EqualFold(word, "LIMIT") || strings.EqualFold(word, "OFFSET")
		}
		v := reflect.ValueOf(arg)
		isInteger := v.CanInt() || v.CanUint()
		if inLimit && !isInteger {
			return true
		}
	}
	return false
}
