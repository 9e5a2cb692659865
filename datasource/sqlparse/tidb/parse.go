package tidb

import (
	"fmt"
	"math"
	"strings"

	"github.com/pingcap/tidb/pkg/parser"
	"github.com/pingcap/tidb/pkg/parser/ast"
	"github.com/pingcap/tidb/pkg/parser/mysql"
	"github.com/pingcap/tidb/pkg/parser/opcode"
	driver "github.com/pingcap/tidb/pkg/parser/test_driver" // the parser's light value types

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Parser implements sqlparse.Parser for MySQL and MariaDB.
type Parser struct{}

//tidy:init a program opens MySQL without naming this large package, as with drivers of database/sql
func init() { sqlparse.MySQL = Parser{} }

// Parse parses one statement of MySQL or MariaDB for a session in the given mode. It returns the same kinds of error as
// sqlparse.Parse.
func (Parser) Parse(sql string, mode sqlparse.Mode) (*sqlparse.Statement, error) {
	return sqlparse.ParseBy(buildStatement, mode, sql)
}

// buildStatement is the sqlparse.Grammar for MySQL. It parses the statement with TiDB's parser, and fills in st from the syntax
// tree.
func buildStatement(src *sqlparse.Source, st *sqlparse.Statement) error {
	node, err := parseText(src.Text(), src.Mode())
	if err != nil && src.OnlyReads() { // The server supports more syntax than the parser, so let it check a plain read.
		st.Kind = sqlparse.Read
		return nil
	}
	if err != nil && src.IsShow() {
		st.Kind = sqlparse.Local
		return nil
	}
	if err != nil {
		node, _, err = parseOutline(src, err)
	}
	if err != nil {
		if src.Has(sqlparse.Into) && src.IsSelect() {
			return sqlparse.Refuse(sqlparse.ReasonInto, sqlparse.RemedyInto)
		}
		return err
	}
	switch n := node.(type) {
	case *ast.InsertStmt:
		return mysqlInsert(src, st, n)
	case *ast.UpdateStmt:
		return mysqlUpdate(src, st, n)
	case *ast.DeleteStmt:
		return mysqlDelete(src, st, n)
	case *ast.SelectStmt:
		return mysqlSelect(src, st, n)
	default:
		st.Savepoint = mysqlSavepoint(node)
		st.Kind, err = mysqlOther(node)
		return err
	}
}

// parseOutline parses a statement whose text the parser has rejected with the error rejection. It parses the statement's
// outline, which lacks the expressions that the parser does not know. returning is the query that stands for MariaDB's
// RETURNING clause, or "".
func parseOutline(src *sqlparse.Source, rejection error) (node ast.StmtNode, returning string, _ error) {
	parses := func(sql string) bool {
		_, err := parseText(sql, src.Mode())
		return err == nil
	}
	// The statement may also use a name that the parser treats as a keyword. So the second try quotes such names.
	for _, quoted := range []string{"", nonReservedOnServer} {
		src.Quote(quoted)
		outline, returning := src.Outline(parses)
		if node, err := parseText(outline, src.Mode()); err == nil {
			return node, returning, nil
		}
	}
	return nil, "", rejection
}

// nonReservedOnServer lists words that the parser treats as keywords, but that MariaDB or some version of MySQL accepts as
// names. The server decides whether the statement is valid.
const nonReservedOnServer = " ARRAY CUME_DIST DATABASE DENSE_RANK FIRST_VALUE GENERATED GROUPS ILIKE INTERSECT LAG LAST_VALUE LATERAL LEAD " +
	"NTH_VALUE NTILE OF OPTION PERCENT_RANK RANK ROW ROW_NUMBER STORED TABLESAMPLE TIDB_CURRENT_TSO UNTIL VIRTUAL WINDOW "

// parseText parses one statement with TiDB's parser. That parser is generated code which does arithmetic on literals,
// and it could panic on unexpected input. parseText converts a panic into ErrSyntax, so that it does not crash the
// application.
func parseText(sql string, mode sqlparse.Mode) (node ast.StmtNode, err error) {
	defer func() {
		if r := recover(); r != nil {
			node = nil
			err = fmt.Errorf("%w: the parser failed on it: %v", sqlparse.ErrSyntax, r)
		}
	}()
	p := parser.New()
	var sqlMode mysql.SQLMode
	if mode&sqlparse.ANSIQuotes != 0 {
		sqlMode |= mysql.ModeANSIQuotes
	}
	if mode&sqlparse.PlainBackslashes != 0 {
		sqlMode |= mysql.ModeNoBackslashEscapes
	}
	p.SetSQLMode(sqlMode)
	nodes, _, err := p.ParseSQL(sql)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", sqlparse.ErrSyntax, strings.TrimSpace(err.Error()))
	}
	if len(nodes) != 1 {
		return nil, sqlparse.Refuse("several statements in one text", "run them one by one")
	}
	return nodes[0], nil
}

func mysqlInsert(src *sqlparse.Source, st *sqlparse.Statement, n *ast.InsertStmt) error {
	st.Kind = sqlparse.Insert
	if len(n.PartitionNames) > 0 {
		return sqlparse.Refuse("a PARTITION clause", "leave it out")
	}
	if err := mysqlTable(st, n.Table); err != nil {
		return err
	}
	for _, column := range n.Columns {
		st.Columns = append(st.Columns, column.Name.O)
	}
	for _, list := range n.Lists {
		row := make([]sqlparse.Value, 0, len(list))
		for _, value := range list {
			v, err := mysqlValue(src, value)
			if err != nil {
				return err
			}
			row = append(row, v)
		}
		st.Rows = append(st.Rows, row)
	}
	if len(st.Rows) > 0 && len(st.Rows[0]) == 0 {
		st.Columns = []string{} // VALUES () leaves every column out
	}
	switch {
	case n.IsReplace:
		st.Conflict = sqlparse.Replace
	case len(n.OnDuplicate) > 0:
		st.Conflict = sqlparse.Change
		st.Ignores = n.IgnoreErr
	case n.IgnoreErr:
		st.Conflict = sqlparse.Skip
	}
	if err := mysqlSet(src, st, n.OnDuplicate); err != nil {
		return err
	}
	src.Returning(st)
	if n.Select != nil {
		return fillSelected(src, st, n.Select)
	}
	if err := sqlparse.CheckRows(st); err != nil {
		return err
	}
	src.Expressions(st)
	return nil
}

// mysqlValue classifies an inserted or assigned expression.
func mysqlValue(src *sqlparse.Source, n ast.ExprNode) (sqlparse.Value, error) {
	switch v := n.(type) {
	case *driver.ParamMarkerExpr:
		param, found := src.Param(v.Offset)
		if !found {
			return sqlparse.Value{}, refuseMismatch("placeholder")
		}
		return sqlparse.Value{Kind: sqlparse.ValueParam, Param: param}, nil
	case *driver.ValueExpr:
		return mysqlLiteral(v), nil
	case *ast.DefaultExpr:
		if v.Name == nil {
			return sqlparse.Value{Kind: sqlparse.ValueDefault}, nil
		}
	case *ast.ParenthesesExpr:
		return mysqlValue(src, v.Expr)
	case *ast.UnaryOperationExpr:
		if number, ok := v.V.(*driver.ValueExpr); ok && v.Op == opcode.Minus {
			return negated(mysqlLiteral(number)), nil
		}
	}
	return sqlparse.Value{Kind: sqlparse.ValueExpr}, nil
}

// mysqlLiteral converts a literal to a Value. A literal whose value depends on the target column becomes a ValueExpr.
// For example, x'41' can be a number or a string.
func mysqlLiteral(v *driver.ValueExpr) sqlparse.Value {
	switch literal := v.GetValue().(type) {
	case nil:
		return sqlparse.Value{Kind: sqlparse.ValueNull}
	case int64, uint64, float64, string:
		return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: literal}
	case *driver.MyDecimal:
		return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: literal.String()}
	default:
		return sqlparse.Value{Kind: sqlparse.ValueExpr}
	}
}

// negated returns the literal v with its sign inverted. It returns a ValueExpr if it cannot compute that.
func negated(v sqlparse.Value) sqlparse.Value {
	switch literal := v.Literal.(type) {
	case int64:
		return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: -literal}
	case uint64:
		if literal == 1<<63 {
			return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: int64(math.MinInt64)}
		}
	case float64:
		return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: -literal}
	}
	return sqlparse.Value{Kind: sqlparse.ValueExpr}
}

func mysqlUpdate(src *sqlparse.Source, st *sqlparse.Statement, n *ast.UpdateStmt) error {
	st.Kind = sqlparse.Update
	st.Ignores = n.IgnoreErr
	if needsJoined(n.TableRefs, n.With) {
		return mysqlJoinedUpdate(src, st, n)
	}
	if err := mysqlTable(st, n.TableRefs); err != nil {
		return err
	}
	if err := mysqlSet(src, st, n.List); err != nil {
		return err
	}
	for i, value := range assignedExprs(src, n.List) {
		st.SetTo[i].Expr = value
	}
	return mysqlRows(src, st, n.Where, n.Order, n.Limit)
}

// assignedExprs returns the SQL of the value of each assignment of an UPDATE. An element is empty unless a separate query
// would compute the same value.
func assignedExprs(src *sqlparse.Source, list []*ast.Assignment) []sqlparse.Expr {
	values := src.AssignedValues()
	if len(values) != len(list) {
		return make([]sqlparse.Expr, len(list))
	}
	for i, assignment := range list {
		v := &whereVisitor{}
		assignment.Expr.Accept(v)
		if v.varies || v.refused != nil {
			values[i] = sqlparse.Expr{}
		}
	}
	return values
}

// mysqlSet adds the assignments of an UPDATE or of ON DUPLICATE KEY UPDATE to st.Set and st.SetTo.
func mysqlSet(src *sqlparse.Source, st *sqlparse.Statement, list []*ast.Assignment) error {
	for _, assignment := range list {
		value, err := mysqlValue(src, assignment.Expr)
		if err != nil {
			return err
		}
		expr := assignment.Expr
		if call, ok := expr.(*ast.FuncCallExpr); ok && call.FnName.L == "last_insert_id" && len(call.Args) == 1 {
			expr = call.Args[0] // LAST_INSERT_ID(x) evaluates to x, and also reports x to the client.
		}
		if inserted, ok := expr.(*ast.ValuesExpr); ok && inserted.Column.Name.Name.L == assignment.Column.Name.L { // n = VALUES(n)
			value.Kind = sqlparse.ValueInserted
		}
		if column, ok := expr.(*ast.ColumnNameExpr); ok && column.Name.Name.L == assignment.Column.Name.L {
			if column.Name.Table.L != "" && strings.EqualFold(column.Name.Table.L, src.RowAlias()) {
				value.Kind = sqlparse.ValueInserted
			} else if isOwnQualifier(st, column.Name.Table.L) {
				value.Kind = sqlparse.ValueSame
			}
		}
		st.Set = append(st.Set, assignment.Column.Name.O)
		st.SetTo = append(st.SetTo, value)
	}
	return nil
}

// isOwnQualifier reports whether a column's qualifier is empty or refers to the statement's table.
func isOwnQualifier(st *sqlparse.Statement, qualifier string) bool {
	return qualifier == "" || strings.EqualFold(qualifier, st.Table) || strings.EqualFold(qualifier, st.Alias)
}

func mysqlDelete(src *sqlparse.Source, st *sqlparse.Statement, n *ast.DeleteStmt) error {
	st.Kind = sqlparse.Delete
	st.Ignores = n.IgnoreErr
	if n.IsMultiTable || needsJoined(n.TableRefs, n.With) {
		return mysqlJoinedDelete(src, st, n)
	}
	if err := mysqlTable(st, n.TableRefs); err != nil {
		return err
	}
	return mysqlRows(src, st, n.Where, n.Order, n.Limit)
}

func mysqlSelect(src *sqlparse.Source, st *sqlparse.Statement, n *ast.SelectStmt) error {
	st.Kind = sqlparse.Read
	if n.SelectIntoOpt != nil {
		return sqlparse.Refuse(sqlparse.ReasonInto, sqlparse.RemedyInto)
	}
	if hasNestedLock(n) {
		return sqlparse.Refuse("FOR UPDATE in a subquery", sqlparse.RemedyOwnSelect)
	}
	if !locksForUpdate(n.LockInfo) {
		return nil
	}
	st.Kind = sqlparse.SelectForUpdate
	if n.From == nil {
		st.Kind = sqlparse.Read // SELECT 1 FOR UPDATE locks nothing
		return nil
	}
	if needsJoined(n.From, n.With) {
		return mysqlJoinedSelect(src, st, n)
	}
	if err := mysqlTable(st, n.From); err != nil {
		return err
	}
	if err := mysqlRows(src, st, n.Where, n.OrderBy, n.Limit); err != nil {
		return err
	}
	switch {
	case !groupsRows(n):
		src.Widen(st) // Get the keys from the statement itself, because a second query might find different rows.
	case st.Head != "": // Head is set if a second query might find different rows, but grouped rows have no keys to add.
		return sqlparse.Refuse(sqlparse.ReasonGroups, sqlparse.RemedyLockFirst)
	}
	st.ForUpdateSuffix = src.Lock()
	if st.ForUpdateSuffix == "" {
		return refuseMismatch("locking clause")
	}
	return nil
}

func locksForUpdate(lock *ast.SelectLockInfo) bool {
	if lock == nil {
		return false
	}
	switch lock.LockType {
	case ast.SelectLockForUpdate, ast.SelectLockForUpdateNoWait,
		ast.SelectLockForUpdateWaitN, ast.SelectLockForUpdateSkipLocked:
		return true
	default:
		return false
	}
}

// mysqlTable fills in the name and alias of the statement's table. It refuses anything but a single plain table.
func mysqlTable(st *sqlparse.Statement, refs *ast.TableRefsClause) error {
	if refs == nil || refs.TableRefs == nil || refs.TableRefs.Right != nil {
		return sqlparse.Refuse(sqlparse.ReasonJoin, sqlparse.RemedyOneTable)
	}
	from, ok := refs.TableRefs.Left.(*ast.TableSource)
	if !ok {
		return sqlparse.Refuse(sqlparse.ReasonJoin, sqlparse.RemedyOneTable)
	}
	table, ok := from.Source.(*ast.TableName)
	if !ok {
		return sqlparse.Refuse("a derived table", "name the table itself")
	}
	if len(table.PartitionNames) > 0 || table.TableSample != nil || table.AsOf != nil {
		return refuseTableOptions()
	}
	st.Schema = table.Schema.O
	st.Table = table.Name.O
	st.Alias = from.AsName.O
	return nil
}

func refuseTableOptions() *sqlparse.Unsupported {
	return sqlparse.Refuse("a PARTITION, TABLESAMPLE or AS OF clause", "choose the rows with WHERE")
}

// mysqlRows fills in the clauses that select the statement's rows. It first checks that TiDB's parser and the scanner
// of sqlparse agree on which clauses are present.
func mysqlRows(src *sqlparse.Source, st *sqlparse.Statement, where ast.ExprNode, order *ast.OrderByClause, limit *ast.Limit) error {
	switch {
	case src.Has(sqlparse.Where) != (where != nil):
		return refuseMismatch("WHERE")
	case src.Has(sqlparse.OrderBy) != (order != nil):
		return refuseMismatch("ORDER BY")
	case src.Has(sqlparse.Limit) != (limit != nil):
		return refuseMismatch("LIMIT")
	}
	repeatable, err := isRepeatable(where, st.Kind != sqlparse.SelectForUpdate /* isWrite */)
	if err != nil {
		return err
	}
	// A clause is repeatable if it selects the same rows when it runs again. A
	// statement with IGNORE may skip some of these rows, so it is treated as not
	// repeatable.
	src.Rows(st, repeatable && !st.Ignores)
	if st.Kind != sqlparse.SelectForUpdate {
		src.Returning(st)
	}
	return nil
}

// refuseMismatch returns the refusal for a part of the statement that TiDB's parser and the scanner of sqlparse read
// differently.
func refuseMismatch(part string) *sqlparse.Unsupported {
	return sqlparse.Refuse("its "+part+" cannot be located with certainty", "write the statement more plainly, without comments and outer parentheses")
}
