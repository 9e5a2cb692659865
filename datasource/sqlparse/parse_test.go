package sqlparse_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
)

// parse parses a statement with the parser that package at uses for the dialect.
func parse(d schema.Dialect, sql string) (*sqlparse.Statement, error) {
	if d == schema.MySQL {
		return tidb.Parser{}.Parse(sql, 0)
	}
	return sqlparse.Parse(d, sql)
}

// The transcripts in testdata record the result of parsing each statement. After an intended change, update them with
// "go test ./datasource/sqlparse -rewrite", and review the diff.
func TestTranscripts(t *testing.T) {
	for dialect, dir := range map[schema.Dialect]string{
		schema.MySQL: "testdata/mysql", schema.SQLite: "testdata/sqlite", schema.PostgreSQL: "testdata/postgresql",
	} {
		datadriven.Walk(t, dir, func(t *testing.T, path string) {
			datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
				if d.Cmd == "each" { // the input has one statement on each line
					var b strings.Builder
					for _, sql := range strings.Split(d.Input, "\n") {
						st, err := parse(dialect, sql)
						fmt.Fprintf(&b, "%s\n", strings.ReplaceAll(show(st, err), "\n", "\n    "))
					}
					return b.String()
				}
				st, err := parse(dialect, d.Input)
				return show(st, err) + "\n"
			})
		})
	}
}

func show(st *sqlparse.Statement, err error) string {
	var refused *sqlparse.Unsupported
	switch {
	case errors.As(err, &refused):
		return fmt.Sprintf("refused: %s\n  instead: %s", refused.Reason, refused.Remedy)
	case err != nil:
		return "error: " + err.Error()
	}
	kinds := map[sqlparse.Kind]string{
		sqlparse.Read: "read", sqlparse.Insert: "insert", sqlparse.Update: "update", sqlparse.Delete: "delete",
		sqlparse.SelectForUpdate: "select for update", sqlparse.Local: "local",
	}
	var b strings.Builder
	b.WriteString(kinds[st.Kind])
	line := func(label string, present bool, format string, args ...any) {
		if present {
			fmt.Fprintf(&b, "\n  %s: "+format, append([]any{label}, args...)...)
		}
	}
	line("table", st.Table != "", "%s", strings.TrimPrefix(st.Schema+"."+st.Table, "."))
	line("alias", st.Alias != "", "%s", st.Alias)
	line("params", st.Params > 0, "%d", st.Params)
	line("set", st.Set != nil, "%q", st.Set)
	line("to", st.SetTo != nil, "%s", showRow(st.SetTo))
	conflicts := map[sqlparse.Conflict]string{sqlparse.Skip: "skips", sqlparse.Change: "changes", sqlparse.Replace: "replaces"}
	line("meets rows that it", st.Conflict != 0, "%s", conflicts[st.Conflict])
	line("columns", st.Columns != nil, "%q", st.Columns)
	for _, row := range st.Rows {
		line("row", true, "%s", showRow(row))
	}
	if s := st.Selected; s != nil {
		line("rows of", true, "%s %v", s.Query.SQL, s.Query.Params)
		line("computed", s.Computed != nil, "%v", s.Computed)
		line("chosen by", s.Choice != "", "%s", s.Choice)
		line("only once", s.Once != "", "%s", s.Once)
	}
	if j := st.Joined; j != nil {
		line("with", j.With.SQL != "", "%s %v", j.With.SQL, j.With.Params)
		line("from", true, "%s %v", j.From.SQL, j.From.Params)
		for _, table := range j.Tables {
			line("joined", true, "%s %s %q %s", strings.TrimPrefix(table.Schema+"."+table.Table, "."), table.Alias, table.Set, showRow(table.SetTo))
		}
		line("more conditions", j.Before.SQL != "", "%s %v … %s %v", j.Before.SQL, j.Before.Params, j.Where.SQL, j.Where.Params)
	}
	line("where", st.Where.SQL != "", "%s %v", st.Where.SQL, st.Where.Params)
	line("order by", st.OrderBy.SQL != "", "%s %v", st.OrderBy.SQL, st.OrderBy.Params)
	line("limit", st.Limit.SQL != "", "%s %v", st.Limit.SQL, st.Limit.Params)
	line("by key", st.Unrepeatable, "%s %v … %s %v", st.Before.SQL, st.Before.Params, st.After.SQL, st.After.Params)
	line("lock", st.ForUpdateSuffix != "", "%s", st.ForUpdateSuffix)
	verbs := map[sqlparse.SavepointVerb]string{
		sqlparse.SetSavepoint: "set", sqlparse.RollbackToSavepoint: "roll back to", sqlparse.ReleaseSavepoint: "release",
	}
	line("savepoint", st.Savepoint.Verb != 0, "%s %s", verbs[st.Savepoint.Verb], st.Savepoint.Name)
	line("columns go to", st.Head != "", "%s…%s", st.Head, st.Tail)
	line("returns", st.Returns, "rows of its own")
	if st.Wrapped != nil {
		for _, q := range st.Wrapped.Queries {
			line("query", true, "%s", q.Name+q.Text)
			for _, c := range q.Changes {
				line("  does", true, "%s %s %s %q %s", kinds[c.Kind], c.Table, conflicts[c.Conflict], c.Set, showRow(c.SetTo))
			}
			line("  gives", q.Results != nil, "%q", q.Results)
		}
	}
	line("rewritten", st.Rewritten != "", "%s", st.Rewritten)
	return b.String()
}

func showRow(row []sqlparse.Value) string {
	texts := make([]string, len(row))
	for i, v := range row {
		switch v.Kind {
		case sqlparse.ValueParam:
			texts[i] = fmt.Sprintf("?%d", v.Param)
		case sqlparse.ValueLiteral:
			texts[i] = fmt.Sprintf("%T %#v", v.Literal, v.Literal)
		case sqlparse.ValueNull:
			texts[i] = "NULL"
		case sqlparse.ValueDefault:
			texts[i] = "DEFAULT"
		case sqlparse.ValueExpr:
			texts[i] = "expression"
		case sqlparse.ValueSame:
			texts[i] = "same"
		case sqlparse.ValueInserted:
			texts[i] = "inserted"
		}
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

func TestErrorsCanBeTold(t *testing.T) {
	_, err := parse(schema.MySQL, "UPDAT t SET a = 1")
	assert.ErrorIs(t, err, sqlparse.ErrSyntax)
	assert.NotErrorIs(t, err, sqlparse.ErrUnsupported)
	_, err = parse(schema.SQLite, "DROP TABLE t")
	assert.ErrorIs(t, err, sqlparse.ErrUnsupported)
	assert.NotErrorIs(t, err, sqlparse.ErrSyntax)
	_, err = parse(0, "SELECT 1")
	assert.ErrorContains(t, err, "unknown dialect")
}

// A statement may have as many placeholders as the database's protocol allows. Parsing it must not take quadratic time.
func TestManyNumberedPlaceholders(t *testing.T) {
	var b strings.Builder
	for i := range 65535 {
		fmt.Fprintf(&b, ", $%d", i+1)
	}
	st, err := parse(schema.PostgreSQL, "UPDATE t SET a = 1 WHERE b IN (0"+b.String()+")")
	assert.NoError(t, err)
	assert.Len(t, st.Where.Params, 65535)
	assert.Equal(t, 65535, st.Params)
	_, err = parse(schema.PostgreSQL, "UPDATE t SET a = $65536")
	assert.ErrorIs(t, err, sqlparse.ErrSyntax)
}

// TestManyPlaceholders is like TestManyNumberedPlaceholders, but uses "?" placeholders.
func TestManyPlaceholders(t *testing.T) {
	for _, d := range []schema.Dialect{schema.MySQL, schema.SQLite} {
		const rows = 65535 / 3
		sql := "INSERT INTO t (a, b, c) VALUES " + strings.TrimSuffix(strings.Repeat("(?, ?, ?), ", rows), ", ")
		st, err := parse(d, sql)
		assert.NoError(t, err)
		assert.Len(t, st.Rows, rows)
		assert.Equal(t, rows*3-1, st.Rows[rows-1][2].Param)
		_, err = parse(d, sql+", (?, ?, ?)")
		assert.ErrorIs(t, err, sqlparse.ErrSyntax)
	}
}

// On PostgreSQL, a carriage return also ends a "--" comment. The text after it belongs to the statement.
func TestACarriageReturnEndsAComment(t *testing.T) {
	st, err := parse(schema.PostgreSQL, "UPDATE t SET a = 1 -- all\rWHERE b = 2")
	assert.NoError(t, err)
	assert.Equal(t, "b = 2", st.Where.SQL)
	st, err = parse(schema.PostgreSQL, "SELECT 1 -- \rFROM t FOR UPDATE")
	assert.NoError(t, err)
	assert.Equal(t, sqlparse.SelectForUpdate, st.Kind)
}
