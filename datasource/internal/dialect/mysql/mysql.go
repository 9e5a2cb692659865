// Package mysql is AT's dialect for MySQL and MariaDB.
package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/shardproxy"
)

// Dialect implements dialect.Dialect and dialect.KeyFinder.
type Dialect struct {
	dialect.Codec
	parser sqlparse.Parser
	tables *meta.Cache
	caps   dialect.Capabilities

	database string
	// foldsNames means that names of databases and tables are case-insensitive.
	foldsNames bool
	// settings are those of AT's own sessions that not every server has.
	settings string
	// syncSettings make a session see all that is committed, also at other nodes.
	syncSettings string
	// timesSelects means that the server has max_execution_time.
	timesSelects bool
	// maxPacket is the server's max_allowed_packet.
	maxPacket int
}

// New returns the dialect of one database.
func New(parser sqlparse.Parser) (*Dialect, error) {
	if parser == nil {
		return nil, errors.New("this program lacks the parser of MySQL's statements: build it without the tag qiao_no_mysql_parser")
	}
	return &Dialect{
		Codec: dialect.Codec{Dialect: schema.MySQL}, parser: parser, tables: meta.New(schema.MySQL),
		caps: dialect.Capabilities{
			RowLocks: true, ScanLocks: true, LateErrors: true, XA: true, MultiTableWrites: true, CountsChanged: true,
			AutoIncrement: true, Pipelining: true, TextRounds: true, StatefulStatements: true, MaxKeys: 300,
		},
	}, nil
}

func (d *Dialect) Capabilities() dialect.Capabilities { return d.caps }
func (d *Dialect) Tables() *meta.Cache                { return d.tables }
func (*Dialect) ResourceIDForm() string               { return "jdbc:mysql://host:port/database" }

// insertReturns matches MariaDB from 10.5 on.
var insertReturns = regexp.MustCompile(`^(5\.5\.5-)?(10\.([5-9]|\d\d)|1[1-9]|[2-9]\d)\..*MariaDB`)

func (d *Dialect) Open(ctx context.Context, s dialect.Session, resourceID string) (string, error) {
	d.probeIsolation(ctx, s)
	d.probeSync(ctx, s)
	// ShardingSphere-Proxy answers a query that begins with DATABASE() by itself, with this column only.
	rows, err := s.Query(ctx, "SELECT @@lower_case_table_names, DATABASE(), VERSION()")
	if err != nil {
		return "", fmt.Errorf("ask for the current database: %w", err)
	}
	if d.database = dialect.Text(rows[0][1]); d.database == "" {
		return "", errors.New("the data source names no database: put it behind the address, …)/database")
	}
	d.foldsNames = dialect.Text(rows[0][0]) != "0"
	d.caps.CatalogSnapshots = !strings.Contains(dialect.Text(rows[0][2]), "MariaDB")
	d.caps.InsertReturns = insertReturns.MatchString(dialect.Text(rows[0][2]))

	// A Galera node may abort a transaction between two statements of one text, report nothing, and run the rest.
	// Servers without these features do not know the variables. The errors can be ignored here, because the caller's
	// dialect.ProbeSession reports the transient ones.
	galera, _ := dialect.QueryText(ctx, s, "SELECT @@wsrep_on")
	native, _ := dialect.QueryText(ctx, s, "SELECT @@innodb_native_foreign_keys")
	d.caps.Pipelining, d.caps.ReplaceKeepsReferences = galera != "1", native == "0"
	d.caps.XA = galera != "1"
	// A group with a single primary counts too: a new primary may take writes while it applies those of the former one.
	group, _ := dialect.QueryText(ctx, s, "SELECT @@group_replication_group_name")
	d.caps.SavepointsHideAborts = group != ""
	product, _ := dialect.QueryText(ctx, s, "select @@version_comment limit 1") // the spelling that proxies answer themselves
	imitation := dialect.ImitatesMySQL(product + dialect.Text(rows[0][2]))
	d.caps.OneTrip = d.caps.Pipelining && !imitation
	d.caps.CountChecks = d.caps.OneTrip
	if !imitation { // which may accept a setting, and fail later statements for it
		d.probeTimeLimits(ctx, s)
	}
	// MySQL 9.6.0 runs cascades above InnoDB, and can crash in one after such a read of the referring table.
	d.caps.UnionLookups = native != "0"
	d.caps.CountsCascades = native == "0"
	return resourceID, nil
}

func (*Dialect) Fingerprint(ctx context.Context, s dialect.Session) dialect.Fingerprint {
	// A copy of a server's files differs from the original only in its host name.
	return dialect.Fingerprint{Server: dialect.HashAnswer(ctx, s,
		"SELECT CONCAT_WS(' ', @@hostname, @@port, @@datadir, table_schema, UNIX_TIMESTAMP(create_time)) "+
			"FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'undo_log' AND create_time IS NOT NULL")}
}

func (d *Dialect) isDatabase(name string) bool {
	return name == d.database || d.foldsNames && strings.EqualFold(name, d.database)
}

var _ dialect.ProxyDetector = (*Dialect)(nil)

func (*Dialect) ShardingProxy(ctx context.Context, conn *sql.Conn) (string, error) {
	return shardproxy.Detect(ctx, conn, false)
}
