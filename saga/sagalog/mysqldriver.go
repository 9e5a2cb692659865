//go:build !qiao_no_mysql_driver

package sagalog

// Programs may rely on this package to register the driver "mysql". A program that registers its own driver under that
// name must be built with the tag qiao_no_mysql_driver.
import _ "github.com/go-sql-driver/mysql"
