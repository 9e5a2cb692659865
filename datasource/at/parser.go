//go:build !qiao_no_mysql_parser

package at

// This must stay the SDK's only import of MySQL's parser, so that the build tag above leaves it out.
import _ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
