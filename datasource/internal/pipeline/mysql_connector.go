package pipeline

import (
	"context"
	"database/sql/driver"
	"regexp"
	"strings"

	"github.com/go-sql-driver/mysql"
)

// doubleByteCharset matches the option of a DSN that selects a character set in which the driver escapes arguments wrongly.
var doubleByteCharset = regexp.MustCompile(`(?i)[?&](charset|collation)=(big5|cp932|gb18030|gbk|sjis)`)

// NewMySQL returns a connector for go-sql-driver/mysql whose connections implement Pipeline. If cfg enables compression
// or sets a small packet limit, they are plain connections of the driver instead.
//
// Pipelining requires the driver's multiStatements option, which could make an SQL injection worse. So the connections
// reject an application's text with several statements, unless cfg.MultiStatements allows it.
func NewMySQL(cfg *mysql.Config) (driver.Connector, error) {
	adjusted := cfg.Clone()
	options := cfg.FormatDSN()
	options = options[strings.LastIndex(options, "/"):]
	if doubleByteCharset.MatchString(options) && !cfg.MultiStatements { // A text with several statements cannot be prepared.
		adjusted.InterpolateParams = false
	}
	// Do not pipeline with compression, because the driver then logs a warning for each additional result of a text.
	compresses := strings.Contains(options, "compress=true")
	hasSmallPackets := cfg.MaxAllowedPacket > 0 && cfg.MaxAllowedPacket < minPacket
	pipelines := !compresses && !hasSmallPackets
	adjusted.MultiStatements = cfg.MultiStatements || pipelines
	inner, err := mysql.NewConnector(adjusted)
	if err != nil {
		return nil, err
	}

	// Make a second connector for AT's own statements, without a small packet limit;
	// see ForOwnStatements.
	if adjusted.MaxAllowedPacket > 0 {
		adjusted.MaxAllowedPacket = max(adjusted.MaxAllowedPacket, mysql.NewConfig().MaxAllowedPacket)
	}
	largePacketConnector, err := mysql.NewConnector(adjusted)
	return mysqlConnector{
		Connector:            inner,
		largePacketConnector: largePacketConnector,
		pipelines:            pipelines,
		allowMultiStatements: cfg.MultiStatements,
		foundRows:            cfg.ClientFoundRows,
		format:               formatOf(adjusted),
		quota:                new(statementQuota),
	}, err
}

// mysqlConnector is the connector that NewMySQL returns.
type mysqlConnector struct {
	driver.Connector
	// largePacketConnector is a second connector, whose packet limit is at least the driver's default.
	largePacketConnector driver.Connector
	// pipelines is true if connections implement Pipeline.
	pipelines bool
	// allowMultiStatements is the DSN's original multiStatements option.
	allowMultiStatements bool
	// foundRows is the DSN's clientFoundRows option.
	foundRows bool
	format    argumentFormat
	quota     *statementQuota
}

// ForOwnStatements returns a connector for AT's own statements, such as those of a rollback. It ignores a small packet
// limit in the DSN, because a rollback sizes its statements by the server's limit. Its connections also handle
// ProxySQL's routing errors (see pinnedConn).
func (c mysqlConnector) ForOwnStatements() driver.Connector {
	c.Connector = pinnedConnector{c.largePacketConnector}
	return c
}

// CountsFound reports whether the DSN sets clientFoundRows, with which an UPDATE counts the rows that it matches
// instead of the rows that it changes.
func (c mysqlConnector) CountsFound() bool { return c.foundRows }

func (c mysqlConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return inner, err
	}
	if !c.pipelines {
		return inner, nil
	}
	conn := &scriptConn{mysqlConn: inner.(mysqlConn), format: c.format, prepared: preparedCache{quota: c.quota}}
	if c.allowMultiStatements {
		return conn, nil
	}
	return singleStatementConn{conn}, nil
}

// mysqlConn lists the interfaces that a connection of go-sql-driver/mysql implements.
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
