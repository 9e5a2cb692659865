//go:build !qiao_no_mysql_parser

package at

// The parser of MySQL's statements takes long to compile. The build tag above leaves it out of make demo, which uses SQLite alone.
import _ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
