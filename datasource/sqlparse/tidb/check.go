package tidb

import (
	"strings"

	"github.com/pingcap/tidb/pkg/parser/ast"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Lists of built-in functions, with a space before and after each name. Before a
// statement runs, AT reads its rows with an image query that has the same WHERE
// clause. The functions in mysqlRandom and mysqlClock may return one value in that
// query and a different value in the statement. mysqlRandom may differ on every
// call, and mysqlClock is constant only within one statement.
const (
	mysqlRandom = " rand uuid uuid_short uuid_v4 uuid_v7 sys_guid random_bytes sleep benchmark " +
		"nextval setval lastval get_lock release_lock release_all_locks "
	mysqlClock = " now current_timestamp localtime localtimestamp sysdate curdate current_date curtime current_time " +
		"utc_date utc_time utc_timestamp "
	// mysqlDeterministic lists common built-in functions whose result depends only on their arguments.
	mysqlDeterministic = " date_add date_sub adddate subdate date_format datediff timestampdiff unix_timestamp from_unixtime str_to_date " +
		"year month day hour minute if isnull find_in_set json_unquote json_contains substring_index locate instr "
	// mysqlAggregates lists the aggregate functions. In a statement's outline, they look like ordinary functions.
	mysqlAggregates = " avg bit_and bit_or bit_xor count group_concat json_arrayagg json_objectagg max min st_collect " +
		"std stddev stddev_pop stddev_samp sum var_pop var_samp variance "
)

// isRepeatable reports whether a WHERE clause selects the same rows when it runs again. It refuses a clause that has side
// effects, or that cannot be used in an image query.
//
// isWrite is true for an UPDATE or DELETE. Any function that might be a stored function then counts as not repeatable.
// That caution does no harm: AT just runs the statement for the keys that the image query has found.
func isRepeatable(where ast.ExprNode, isWrite bool) (bool, error) {
	if where == nil {
		return true, nil
	}
	v := &whereVisitor{repeatable: true}
	where.Accept(v)
	if v.refused != nil {
		return false, v.refused
	}
	if isWrite && v.mayCallStored {
		return false, nil
	}
	return v.repeatable, nil
}

// whereVisitor searches an expression for constructs whose result may differ when it is evaluated again.
type whereVisitor struct {
	refused *sqlparse.Unsupported
	// repeatable is cleared if the expression may select different rows when it runs again.
	repeatable      bool
	mayCallStored   bool   // a function may be a stored function
	varies          bool   // a function may return a different result on the next call
	randomCall      string // a varying function other than the clock, as in "RAND()"
	assignsVariable bool   // a user variable is assigned
}

func (v *whereVisitor) Enter(n ast.Node) (ast.Node, bool) {
	switch e := n.(type) {
	case *ast.SubqueryExpr:
		// At low isolation levels such as READ COMMITTED, other transactions may change the subquery's tables in
		// between.
		v.repeatable = false
	case *ast.VariableExpr:
		if e.Value != nil {
			v.assignsVariable = true
			v.refused = sqlparse.Refuse("an assignment to a user variable in WHERE", sqlparse.RemedyArgument)
		}
	case *ast.FuncCallExpr:
		name := e.FnName.L
		if name == "row_count" || name == "found_rows" {
			v.refused = sqlparse.Refuse("a WHERE with "+strings.ToUpper(name)+"(), which would refer to AT's query for the row images", sqlparse.RemedyArgument)
		}
		if !sqlparse.IsFrequent(name) && !strings.Contains(mysqlDeterministic, " "+name+" ") {
			v.mayCallStored = true
		}
		// A function that is qualified with a schema is a stored function, and may return anything.
		random := e.Schema.L != "" || strings.Contains(mysqlRandom, " "+name+" ")
		if random {
			v.randomCall = strings.ToUpper(name) + "()"
		}
		readsClock := name == "unix_timestamp" && len(e.Args) == 0 || strings.Contains(mysqlClock, " "+name+" ")
		if random || readsClock {
			v.repeatable = false
			v.varies = true
		}
	}
	return n, v.refused != nil
}

func (v *whereVisitor) Leave(n ast.Node) (ast.Node, bool) { return n, v.refused == nil }

// hasNestedLock reports whether a subquery of n has FOR UPDATE.
func hasNestedLock(n *ast.SelectStmt) bool {
	v := &lockVisitor{outer: n}
	n.Accept(v)
	return v.found
}

// lockVisitor searches for a SELECT with FOR UPDATE, other than outer.
type lockVisitor struct {
	outer ast.Node
	found bool
}

func (v *lockVisitor) Enter(n ast.Node) (ast.Node, bool) {
	if s, ok := n.(*ast.SelectStmt); ok && n != v.outer && locksForUpdate(s.LockInfo) {
		v.found = true
	}
	return n, v.found
}

func (v *lockVisitor) Leave(n ast.Node) (ast.Node, bool) { return n, !v.found }

// hasAggregate reports whether the select list uses an aggregate or window function.
func hasAggregate(fields *ast.FieldList) bool {
	v := &aggregateVisitor{}
	if fields != nil {
		fields.Accept(v)
	}
	return v.found
}

type aggregateVisitor struct{ found bool }

func (v *aggregateVisitor) Enter(n ast.Node) (ast.Node, bool) {
	switch n := n.(type) {
	case *ast.AggregateFuncExpr, *ast.WindowFuncExpr:
		v.found = true
	case *ast.FuncCallExpr:
		v.found = v.found || n.Schema.L == "" && strings.Contains(mysqlAggregates, " "+n.FnName.L+" ")
	}
	return n, v.found
}

func (v *aggregateVisitor) Leave(n ast.Node) (ast.Node, bool) { return n, !v.found }

const reasonDDL = "DDL commits the local transaction implicitly"

// mysqlOther classifies or refuses a statement that is neither INSERT, UPDATE,
// DELETE nor a plain SELECT. The kind Local means that the statement has no rows to
// protect, and goes to the server unchanged.
func mysqlOther(node ast.StmtNode) (sqlparse.Kind, error) {
	switch n := node.(type) {
	case *ast.SetOprStmt:
		v := &lockVisitor{}
		n.Accept(v)
		if v.found {
			return 0, sqlparse.Refuse("FOR UPDATE in a UNION", "lock each table's rows with a SELECT of its own")
		}
		return sqlparse.Read, nil
	case *ast.ShowStmt, *ast.SavepointStmt, *ast.ReleaseSavepointStmt, *ast.DoStmt: // DO is a SELECT that returns no result
		return sqlparse.Local, nil
	case *ast.ExplainStmt:
		if n.Analyze {
			return 0, sqlparse.Refuse("EXPLAIN ANALYZE runs the statement", sqlparse.RemedyOutside)
		}
		return sqlparse.Local, nil
	case *ast.RollbackStmt:
		if n.SavepointName != "" {
			return sqlparse.Local, nil
		}
		return 0, sqlparse.Refuse("ROLLBACK as text", sqlparse.RemedyTx)
	case *ast.BeginStmt, *ast.CommitStmt:
		return 0, sqlparse.Refuse("transaction control as text", sqlparse.RemedyTx)
	case *ast.SetStmt:
		return sqlparse.Local, checkSet(n)
	case *ast.LockTablesStmt, *ast.UnlockTablesStmt:
		return 0, sqlparse.Refuse("LOCK TABLES commits the local transaction implicitly", sqlparse.RemedyOutside)
	case *ast.CreateTableStmt:
		if n.TemporaryKeyword == ast.TemporaryLocal {
			return sqlparse.Local, nil
		}
		return 0, sqlparse.Refuse(reasonDDL, sqlparse.RemedyOutside)
	case *ast.DropTableStmt:
		if n.TemporaryKeyword == ast.TemporaryLocal {
			return sqlparse.Local, nil
		}
		return 0, sqlparse.Refuse(reasonDDL, sqlparse.RemedyOutside)
	case ast.DDLNode:
		return 0, sqlparse.Refuse(reasonDDL, sqlparse.RemedyOutside)
	case *ast.CallStmt:
		return 0, sqlparse.Refuse("CALL: the rows that a procedure changes are not known", "write its statements out")
	case *ast.LoadDataStmt:
		return 0, sqlparse.Refuse("LOAD DATA", "insert the rows with INSERT … VALUES")
	case *ast.UseStmt:
		return 0, sqlparse.Refuse("USE changes the database under a pooled connection", "open a data source for each database, and leave USE out")
	case *ast.PrepareStmt, *ast.ExecuteStmt, *ast.DeallocateStmt:
		return 0, sqlparse.Refuse("PREPARE and EXECUTE as text hide the statement", "prepare it with database/sql")
	default:
		return 0, sqlparse.Refuse("a kind of statement whose effect on rows is not known", sqlparse.RemedyOutside)
	}
}

func mysqlSavepoint(node ast.StmtNode) sqlparse.Savepoint {
	switch n := node.(type) {
	case *ast.SavepointStmt:
		return sqlparse.Savepoint{Verb: sqlparse.SetSavepoint, Name: n.Name}
	case *ast.ReleaseSavepointStmt:
		return sqlparse.Savepoint{Verb: sqlparse.ReleaseSavepoint, Name: n.Name}
	case *ast.RollbackStmt:
		return sqlparse.Savepoint{Verb: sqlparse.RollbackToSavepoint, Name: n.SavepointName}
	default:
		return sqlparse.Savepoint{}
	}
}

// checkSet refuses the settings that end the local transaction or change how
// the statements after it parse.
func checkSet(n *ast.SetStmt) error {
	for _, v := range n.Variables {
		if !v.IsSystem {
			continue
		}
		switch strings.ToLower(v.Name) {
		case "autocommit", "completion_type":
			return sqlparse.Refuse("SET "+v.Name+" changes when the local transaction commits", sqlparse.RemedyTx)
		case "time_zone":
			return sqlparse.Refuse("SET time_zone: images hold TIMESTAMPs in the zone that all connections share", "set it in the data source name")
		}
	}
	return nil
}
