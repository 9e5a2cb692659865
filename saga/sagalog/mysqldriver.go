//go:build !qiao_no_mysql_driver

package sagalog

// Programs may rely on this package to register the driver "mysql". Those that register their own under that name
// build with the tag qiao_no_mysql_driver.
import _ "github.com/go-sql-driver/mysql"
