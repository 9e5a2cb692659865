package play

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/go-sql-driver/mysql"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/samples/shop/service"
	"github.com/qiao-tx/qiao/script/ddl"
)

// databases are the services' databases, opened beside the services and without
// the SDK.
type databases struct {
	of map[string]*sql.DB // by service
	// forGo and forJava are the names that a service opens its own by.
	forGo, forJava map[string]string
	server         *sql.DB  // nil for files
	made           []string // on the server
	// leaveUndo are services whose undo records are not counted. Under load Seata's client leaves some of committed
	// branches, harmlessly: it forgets a batch when it is killed, or when the deletion meets a deadlock.
	leaveUndo []string
}

// openDatabases makes them, as files in dir or on the server of a DSN, with all
// tables that a service may want.
func openDatabases(ctx context.Context, dir, dsn string) (d *databases, err error) {
	d = &databases{of: map[string]*sql.DB{}, forGo: map[string]string{}, forJava: map[string]string{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.close(false))
		}
	}()
	driver, dialect := "sqlite", schema.SQLite
	if dsn == "" {
		for name := range service.Tables() {
			d.forGo[name] = "file:" + filepath.Join(dir, name+".db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(5000)"
		}
	} else {
		driver, dialect = "mysql", schema.MySQL
		if err := d.createOnServer(ctx, dsn); err != nil {
			return d, err
		}
	}
	for name, table := range service.Tables() {
		db, err := sql.Open(driver, d.forGo[name])
		if err != nil {
			return d, err
		}
		d.of[name] = db
		err = errors.Join(at.CreateUndoTable(ctx, db, dialect), fence.CreateTable(ctx, db, driver),
			ddl.Run(ctx, db, table+";\n"+service.StepTable))
		if err != nil {
			return d, fmt.Errorf("the database of the %s service: %w", name, err)
		}
	}
	if err := sagalog.CreateTables(ctx, d.of["order"]); err != nil {
		return d, fmt.Errorf("the saga log of the order service: %w", err)
	}
	return d, nil
}

// createOnServer makes a database for each service, under names of their own.
func (d *databases) createOnServer(ctx context.Context, dsn string) error {
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return fmt.Errorf("--mysql: %w; want user:password@tcp(host:port)/", err)
	}
	cfg.DBName = ""
	if d.server, err = sql.Open("mysql", cfg.FormatDSN()); err != nil {
		return fmt.Errorf("--mysql: %w", err)
	}
	run := strings.ToLower(rand.Text()[:6])
	for name := range service.Tables() {
		own := cfg.Clone()
		own.DBName = "qiao_shop_" + run + "_" + name
		if _, err := d.server.ExecContext(ctx, "CREATE DATABASE "+own.DBName); err != nil {
			return fmt.Errorf("--mysql: create database %s: %w", own.DBName, err)
		}
		d.made = append(d.made, own.DBName)
		d.forGo[name] = own.FormatDSN()
		login := url.Values{"user": {own.User}, "password": {own.Passwd}}
		d.forJava[name] = "jdbc:mysql://" + own.Addr + "/" + own.DBName + "?" + login.Encode()
	}
	return nil
}

// close closes the databases and removes those on a server, unless they are to be kept.
func (d *databases) close(keep bool) error {
	var errs []error
	for _, db := range d.of {
		errs = append(errs, db.Close())
	}
	if d.server == nil {
		return errors.Join(errs...)
	}
	if keep {
		d.made = nil
	}
	for _, name := range d.made {
		_, err := d.server.Exec("DROP DATABASE " + name)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, d.server.Close())...)
}
