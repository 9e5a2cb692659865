// Package databases opens the databases of the shop's services for each mode, on MySQL, MariaDB or SQLite.
package databases

import (
	"context"
	"database/sql"
	"strings"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	_ "modernc.org/sqlite"             // the driver "sqlite"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// Open opens a service's database for the given mode. A DSN that starts with "file:" is a SQLite file. Any other DSN is
// for MySQL or MariaDB.
func Open(ctx context.Context, q *qiao.App, mode service.Mode, dsn string) (*sql.DB, error) {
	driver := "mysql"
	if strings.HasPrefix(dsn, "file:") {
		driver = "sqlite"
	}
	if mode == service.XA {
		return q.OpenDBWith(ctx, qiao.DBConfig{Driver: driver, DSN: dsn, Mode: datasource.XA})
	}
	return q.OpenDB(ctx, driver, dsn)
}
