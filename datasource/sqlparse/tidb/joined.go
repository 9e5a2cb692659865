package tidb

import (
	"slices"
	"strings"

	"github.com/pingcap/tidb/pkg/parser/ast"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// needsJoined reports whether a statement has a WITH clause, a join or a derived
// table. Such a statement is described by a sqlparse.Joined, which lists the tables
// whose rows it changes or locks. From that, AT builds the image query, with which
// it reads those rows beforehand.
func needsJoined(refs *ast.TableRefsClause, with *ast.WithClause) bool {
	if with != nil {
		return true
	}
	if refs == nil || refs.TableRefs == nil {
		return false
	}
	source, single := refs.TableRefs.Left.(*ast.TableSource)
	if !single || refs.TableRefs.Right != nil {
		return true
	}
	_, named := source.Source.(*ast.TableName)
	return !named
}

// fillJoined fills in st.Joined for a statement on several tables. It sets st.Schema
// and st.Table to the first table, for use in messages. verb is the statement's
// verb, and keyword is the word that precedes its tables, such as FROM.
func fillJoined(src *sqlparse.Source, st *sqlparse.Statement, refs *ast.TableRefsClause, with *ast.WithClause, verb, keyword string) error {
	st.Joined = &sqlparse.Joined{}
	if !src.Join(st, verb, keyword) {
		return refuseMismatch("joined tables")
	}
	v := &tableVisitor{kind: st.Kind}
	if with != nil {
		for _, cte := range with.CTEs {
			v.cteNames = append(v.cteNames, cte.Name.L)
		}
	}
	refs.Accept(v)
	if v.refused != nil {
		return v.refused
	}
	st.Joined.Tables = v.tables
	if len(v.tables) > 0 {
		st.Schema = v.tables[0].Schema
		st.Table = v.tables[0].Table
	} else if st.Kind != sqlparse.SelectForUpdate {
		return sqlparse.Refuse("a change of a derived table", "name the table itself")
	}
	return nil
}

// tableVisitor collects the tables that a statement names directly. It skips subqueries.
type tableVisitor struct {
	kind     sqlparse.Kind
	cteNames []string // the names that the WITH clause defines
	tables   []*sqlparse.Statement
	refused  *sqlparse.Unsupported
}

func (v *tableVisitor) Enter(n ast.Node) (ast.Node, bool) {
	switch n := n.(type) {
	case *ast.SubqueryExpr, *ast.SelectStmt, *ast.SetOprStmt, *ast.OnCondition:
		return n, true
	case *ast.TableSource:
		table, named := n.Source.(*ast.TableName)
		if !named {
			return n, true // a derived table
		}
		if table.Schema.L == "" && slices.Contains(v.cteNames, table.Name.L) {
			return n, true // a query of the WITH clause
		}
		if len(table.PartitionNames) > 0 || table.TableSample != nil || table.AsOf != nil {
			v.refused = refuseTableOptions()
		}
		v.tables = append(v.tables, &sqlparse.Statement{Kind: v.kind, Schema: table.Schema.O, Table: table.Name.O, Alias: n.AsName.O})
		return n, true
	}
	return n, v.refused != nil
}

func (v *tableVisitor) Leave(n ast.Node) (ast.Node, bool) { return n, v.refused == nil }

// findJoinedTable returns the joined table that a qualifier refers to, or nil if there is none.
func findJoinedTable(st *sqlparse.Statement, schemaName, qualifier string) *sqlparse.Statement {
	for _, table := range st.Joined.Tables {
		schemaMatches := schemaName == "" || table.Schema == "" || strings.EqualFold(table.Schema, schemaName)
		if schemaMatches && strings.EqualFold(table.Qualifier(), qualifier) {
			return table
		}
	}
	return nil
}

// mysqlJoinedUpdate fills in st for an UPDATE with several tables or a WITH clause.
func mysqlJoinedUpdate(src *sqlparse.Source, st *sqlparse.Statement, n *ast.UpdateStmt) error {
	if n.Order != nil || n.Limit != nil {
		return sqlparse.Refuse("ORDER BY or LIMIT beside a WITH clause", sqlparse.RemedyReadFirst)
	}
	if err := fillJoined(src, st, n.TableRefs, n.With, "UPDATE", "UPDATE"); err != nil {
		return err
	}
	values := assignedExprs(src, n.List)
	for i, assignment := range n.List {
		column := assignment.Column
		target := st // An unqualified column stays with the statement, because only the schema shows its table.
		if column.Table.L != "" {
			target = findJoinedTable(st, column.Schema.L, column.Table.L)
			if target == nil {
				return sqlparse.Refuse("an assignment to "+column.Table.O+"."+column.Name.O+", which is no column of a joined table", "assign to the columns of tables")
			}
		}
		if err := mysqlSet(src, target, []*ast.Assignment{assignment}); err != nil {
			return err
		}
		target.SetTo[len(target.SetTo)-1].Expr = values[i]
	}
	return checkJoinRepeatable(n.TableRefs, n.With, n.Where)
}

// mysqlJoinedDelete fills in st for a DELETE with several tables or a WITH clause.
func mysqlJoinedDelete(src *sqlparse.Source, st *sqlparse.Statement, n *ast.DeleteStmt) error {
	if n.Order != nil || n.Limit != nil {
		return sqlparse.Refuse("ORDER BY or LIMIT beside a WITH clause", sqlparse.RemedyReadFirst)
	}
	keyword := "FROM"
	if n.IsMultiTable && !n.BeforeFrom {
		keyword = "USING"
	}
	if err := fillJoined(src, st, n.TableRefs, n.With, "DELETE", keyword); err != nil {
		return err
	}
	if n.IsMultiTable {
		var deleted []*sqlparse.Statement
		for _, name := range n.Tables.Tables {
			table := findJoinedTable(st, name.Schema.L, name.Name.L)
			if table == nil {
				return sqlparse.Refuse("a DELETE from "+name.Name.O+", which is none of the joined tables", "name a table by its alias, if it has one")
			}
			deleted = append(deleted, table)
		}
		st.Joined.Tables = deleted
	}
	return checkJoinRepeatable(n.TableRefs, n.With, n.Where)
}

// mysqlJoinedSelect fills in st for a SELECT … FOR UPDATE with several tables or a WITH clause.
func mysqlJoinedSelect(src *sqlparse.Source, st *sqlparse.Statement, n *ast.SelectStmt) error {
	if err := fillJoined(src, st, n.From, n.With, "SELECT", "FROM"); err != nil {
		return err
	}
	if len(n.LockInfo.Tables) > 0 {
		var locked []*sqlparse.Statement
		for _, name := range n.LockInfo.Tables {
			if table := findJoinedTable(st, name.Schema.L, name.Name.L); table != nil {
				locked = append(locked, table)
			}
		}
		st.Joined.Tables = locked
	}
	if len(st.Joined.Tables) == 0 {
		st.Kind = sqlparse.Read // the rows of subqueries are not locked
		return nil
	}
	st.ForUpdateSuffix = src.Lock()
	if st.ForUpdateSuffix == "" {
		return refuseMismatch("locking clause")
	}
	if !groupsRows(n) {
		src.Widen(st) // Let AT add the key columns to the query itself.
		return nil
	}
	// Key columns cannot be added to a query that groups rows, so a separate query
	// must find the same rows.
	if n.Limit != nil {
		return sqlparse.Refuse(sqlparse.ReasonGroups, sqlparse.RemedyLockFirst)
	}
	return checkJoinRepeatable(n.From, n.With, n.Where)
}

// groupsRows reports whether a SELECT may combine rows, so that its result rows do not correspond to the rows of its
// tables.
func groupsRows(n *ast.SelectStmt) bool {
	return n.Distinct || n.GroupBy != nil || n.Having != nil || hasAggregate(n.Fields)
}

// checkJoinRepeatable refuses clauses that may join different rows when they run again, such as a condition with RAND(). It allows
// the clock, because AT restricts the statement to the rows that the image query has found.
func checkJoinRepeatable(refs *ast.TableRefsClause, with *ast.WithClause, where ast.ExprNode) error {
	v := &whereVisitor{repeatable: true}
	refs.Accept(v)
	if with != nil && v.refused == nil {
		with.Accept(v)
	}
	if where != nil && v.refused == nil {
		where.Accept(v)
	}
	if v.refused != nil {
		return v.refused
	}
	if v.randomCall != "" {
		return sqlparse.Refuse(v.randomCall+" in the condition of a statement through several tables", sqlparse.RemedyReadFirst)
	}
	return nil
}
