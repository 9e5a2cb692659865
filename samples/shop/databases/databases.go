// Package databases opens the databases of the shop's services for each mode, on MySQL, MariaDB or SQLite.
package databases

import (
	"context"
	"database/sql"
	"strings"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	_ "modernc.org/sqlite"             // the driver "sqlite"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// Open opens a service's database for the given mode. Under AT and XA, it returns a Qiao data source, whose statements
// join global transactions automatically. Under TCC and in a saga, it returns a plain database.
//
// A DSN that starts with "file:" is a SQLite file. Any other DSN is for MySQL or MariaDB.
func Open(ctx context.Context, c rm.Coordinator, mode service.Mode, dsn string) (*sql.DB, error) {
	driver := "mysql"
	if strings.HasPrefix(dsn, "file:") {
		driver = "sqlite"
	}
	switch mode {
	case service.TCC, service.Saga:
		return sql.Open(driver, dsn)
	case service.XA:
		return datasource.Open(ctx, c, datasource.Config{Driver: driver, DSN: dsn, Mode: datasource.XA})
	default:
		return datasource.Open(ctx, c, datasource.Config{Driver: driver, DSN: dsn})
	}
}
