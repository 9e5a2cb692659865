package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// openDatabase opens a SQLite file as an AT data source. datasource.Open would do the same, but it would also link the
// code for the other databases, which slows down the build.
func openDatabase(ctx context.Context, c rm.Coordinator, mode service.Mode, dsn string) (*sql.DB, error) {
	if mode != service.AT {
		return nil, errors.New("the demo runs in mode at")
	}
	connector, err := at.Open(ctx, sqliteConnector(dsn), at.Config{Dialect: schema.SQLite, Coordinator: c})
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// sqliteConnector is a driver.Connector for a SQLite file. Its value is the DSN.
type sqliteConnector string

func (f sqliteConnector) Connect(context.Context) (driver.Conn, error) {
	return f.Driver().Open(string(f))
}
func (f sqliteConnector) Driver() driver.Driver { return new(sqlite.Driver) }
