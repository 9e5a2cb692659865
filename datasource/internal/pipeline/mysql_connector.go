package pipeline

import (
	"context"
	"database/sql/driver"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// NewMySQL returns a connector whose connections are Pipelines, if cfg suits that. That must not make an SQL injection
// worse, so a text of the application may hold several statements only if cfg.MultiStatements allows it.
func NewMySQL(cfg *mysql.Config) (driver.Connector, error) {
	own := cfg.Clone()
	// With compression, the driver logs a warning for each further result of a text.
	options := cfg.FormatDSN()
	options = options[strings.LastIndex(options, "/"):]
	pipelines := !strings.Contains(options, "compress=true") && (cfg.MaxAllowedPacket <= 0 || cfg.MaxAllowedPacket >= minPacket)
	own.MultiStatements = cfg.MultiStatements || pipelines
	inner, err := mysql.NewConnector(own)
	if err != nil {
		return nil, err
	}
	if own.MaxAllowedPacket > 0 {
		own.MaxAllowedPacket = max(own.MaxAllowedPacket, mysql.NewConfig().MaxAllowedPacket)
	}
	roomy, err := mysql.NewConnector(own)
	return mysqlConnector{inner, roomy, pipelines, cfg.MultiStatements, cfg.ClientFoundRows, formatOf(cfg)}, err
}

type mysqlConnector struct {
	driver.Connector
	roomy                         driver.Connector
	pipelines, scripts, foundRows bool
	format                        argumentFormat
}

// ForOwnStatements lifts the DSN's limit on packets. A rollback fits its statements to the limit of the server.
func (c mysqlConnector) ForOwnStatements() driver.Connector {
	c.Connector = pinnedConnector{c.roomy}
	return c
}

// CountsFound reports whether the DSN asks to count the rows that an UPDATE finds, instead of those that it changes.
func (c mysqlConnector) CountsFound() bool { return c.foundRows }

func (c mysqlConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil || !c.pipelines {
		return inner, err
	}
	if c.scripts {
		return scriptConn{inner.(mysqlConn), c.format}, nil
	}
	return singleConn{scriptConn{inner.(mysqlConn), c.format}}, nil
}

// mysqlConn is what the connections of go-sql-driver/mysql can do.
type mysqlConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.Execer  //lint:ignore SA1019 the driver's documentation calls it for mysql.Result
	driver.Queryer //lint:ignore SA1019 the same
	driver.Pinger
	driver.SessionResetter
	driver.Validator
	driver.NamedValueChecker
}

// singleConn takes no text of several statements, although the server would. A text in
// which a semicolon separates nothing is one statement. Of any other the server judges: it
// prepares single statements only, and the syntax error is that of a connection without
// multiStatements.
type singleConn struct{ scriptConn }

// mysqlUnprepared: the server understood the whole text, and does not prepare such statements.
const mysqlUnprepared = 1295

func (c singleConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	result, err := c.mysqlConn.ExecContext(ctx, query, args)
	if err != nil || IsSingle(query) || isCall(query) {
		return result, err
	}
	if all, ok := result.(mysql.Result); ok && len(all.AllRowsAffected()) > 1 {
		return firstResult{all}, nil
	}
	return result, nil
}

// isCall reports whether a text calls a procedure, which may have several results.
func isCall(query string) bool {
	return sqlparse.Verb(schema.MySQL, query) == "CALL"
}

// firstResult is the result of a single statement: the server also answers for a comment behind its semicolon.
type firstResult struct{ mysql.Result }

func (r firstResult) AllRowsAffected() []int64     { return r.Result.AllRowsAffected()[:1] }
func (r firstResult) AllLastInsertIds() []int64    { return r.Result.AllLastInsertIds()[:1] }
func (r firstResult) RowsAffected() (int64, error) { return r.AllRowsAffected()[0], nil }
func (r firstResult) LastInsertId() (int64, error) { return r.AllLastInsertIds()[0], nil }

func (c singleConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.rejectScript(ctx, query, args); err != nil {
		return nil, err
	}
	return c.mysqlConn.QueryContext(ctx, query, args)
}

// rejectScript has the server refuse a text of several statements. It sends nothing where the driver will answer that the caller has to
// prepare the text. What was prepared is not executed: on MariaDB, Exec of a prepared SELECT never returns in go-sql-driver/mysql 1.10.
func (c singleConn) rejectScript(ctx context.Context, query string, args []driver.NamedValue) error {
	if IsSingle(query) || len(args) > 0 && !c.format.interpolates {
		return nil
	}
	s, err := c.PrepareContext(ctx, query)
	if wrap.MySQLNumber(err) == mysqlUnprepared {
		return nil
	}
	if err != nil {
		return err
	}
	return s.Close()
}

// Exec is for programs to which the connection is lent.
func (c singleConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), query, wrap.Ordinals(args))
}

// Query is Exec for queries.
func (c singleConn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), query, wrap.Ordinals(args))
}
