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

// databases holds this package's own connections to the services' databases, for seeding and auditing them. The
// connections bypass the SDK.
type databases struct {
	byService map[string]*sql.DB
	// goDSN and jdbcURL map a service's name to the DSN or the JDBC URL with which the service opens its database.
	goDSN, jdbcURL map[string]string
	server         *sql.DB  // nil if the databases are SQLite files
	created        []string // names of the databases created on the server
	// ignoreUndoOf lists the services whose remaining undo records the final audit
	// ignores. Under load, Seata's Java client leaves some undo records of committed
	// branches behind, which is harmless. It forgets a batch of deletions when it is
	// killed, or when the deletion runs into a deadlock.
	ignoreUndoOf []string
}

// openDatabases creates a database for each service, with the tables for all modes. The databases are created on the
// server that dsn names, or as SQLite files in dir if dsn is empty.
func openDatabases(ctx context.Context, dir, dsn string) (d *databases, err error) {
	d = &databases{byService: map[string]*sql.DB{}, goDSN: map[string]string{}, jdbcURL: map[string]string{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.close(false /* keep */))
		}
	}()

	driver := "sqlite"
	dialect := schema.SQLite
	if dsn == "" {
		for name := range service.Tables() {
			d.goDSN[name] = "file:" + filepath.Join(dir, name+".db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(5000)"
		}
	} else {
		driver = "mysql"
		dialect = schema.MySQL
		if err := d.createOnServer(ctx, dsn); err != nil {
			return d, err
		}
	}

	for name, table := range service.Tables() {
		db, err := sql.Open(driver, d.goDSN[name])
		if err != nil {
			return d, err
		}
		d.byService[name] = db
		err = errors.Join(at.CreateUndoTable(ctx, db, dialect), fence.CreateTable(ctx, db, driver),
			ddl.Run(ctx, db, table+";\n"+service.StepTable))
		if err != nil {
			return d, fmt.Errorf("the database of the %s service: %w", name, err)
		}
	}
	if err := sagalog.CreateTables(ctx, d.byService["order"]); err != nil {
		return d, fmt.Errorf("the saga log of the order service: %w", err)
	}
	return d, nil
}

// createOnServer creates a database for each service. The names have a random part, so that several shops can share a
// server.
func (d *databases) createOnServer(ctx context.Context, dsn string) error {
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return fmt.Errorf("--mysql: %w; want user:password@tcp(host:port)/", err)
	}
	cfg.DBName = ""
	d.server, err = sql.Open("mysql", cfg.FormatDSN())
	if err != nil {
		return fmt.Errorf("--mysql: %w", err)
	}
	runID := strings.ToLower(rand.Text()[:6])
	for name := range service.Tables() {
		serviceCfg := cfg.Clone()
		serviceCfg.DBName = "qiao_shop_" + runID + "_" + name
		if _, err := d.server.ExecContext(ctx, "CREATE DATABASE "+serviceCfg.DBName); err != nil {
			return fmt.Errorf("--mysql: create database %s: %w", serviceCfg.DBName, err)
		}
		d.created = append(d.created, serviceCfg.DBName)
		d.goDSN[name] = serviceCfg.FormatDSN()
		login := url.Values{"user": {serviceCfg.User}, "password": {serviceCfg.Passwd}}
		d.jdbcURL[name] = "jdbc:mysql://" + serviceCfg.Addr + "/" + serviceCfg.DBName + "?" + login.Encode()
	}
	return nil
}

// close closes the connections. Unless keep is set, it also drops the databases that were created on a server.
func (d *databases) close(keep bool) error {
	var errs []error
	for _, db := range d.byService {
		errs = append(errs, db.Close())
	}
	if d.server == nil {
		return errors.Join(errs...)
	}
	if keep {
		d.created = nil
	}
	for _, name := range d.created {
		_, err := d.server.Exec("DROP DATABASE " + name)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, d.server.Close())...)
}
