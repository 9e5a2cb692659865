// Package mysql implements dialect.Dialect for MySQL and MariaDB. Package dialect documents the methods; the comments
// here explain the reasons that are specific to these servers.
//
// Start with [Dialect.Open], which detects the server's variant and its capabilities. The phasetwo files have the SQL
// for the undo log and the rollback. predict.go and convert.go predict the stored values of rows inserted into a table
// without a key.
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

	// database is the name of the data source's database.
	database string
	// caseInsensitiveNames means that names of databases and tables are case-insensitive.
	caseInsensitiveNames bool
	// extraSettings holds the assignments for AT's internal sessions that this server accepts but not every server
	// does. Each assignment starts with a comma.
	extraSettings string
	// syncSettings holds the assignments that make a session see all committed transactions, including those of other
	// cluster nodes.
	syncSettings string
	// hasMaxExecutionTime means that the server has max_execution_time.
	hasMaxExecutionTime bool
	// hidesAborts is true on a Galera node of MariaDB: see galera.go.
	hidesAborts bool
	// maxPacket is the server's max_allowed_packet.
	maxPacket int
}

// New returns a Dialect for one database. Call its Open method before use.
func New(parser sqlparse.Parser) (*Dialect, error) {
	if parser == nil {
		return nil, errors.New("this program lacks the parser of MySQL's statements: build it without the tag qiao_no_mysql_parser")
	}
	d := WithoutParser()
	d.parser = parser
	return d, nil
}

// WithoutParser returns a dialect that can read the catalogue, but must not be asked to parse statements.
func WithoutParser() *Dialect {
	return &Dialect{
		Codec: dialect.Codec{Dialect: schema.MySQL}, tables: meta.New(schema.MySQL),
		caps: dialect.Capabilities{
			RowLocks: true, ScanLocks: true, GapLocks: true, LateErrors: true, XA: true, MultiTableWrites: true, CountsChanged: true,
			AutoIncrement: true, Pipelining: true, TextRounds: true, StatefulStatements: true, MaxKeys: 300,
		},
	}
}

func (d *Dialect) Capabilities() dialect.Capabilities { return d.caps }
func (d *Dialect) Tables() *meta.Cache                { return d.tables }
func (*Dialect) ResourceIDForm() string               { return "jdbc:mysql://host:port/database" }

// versionsWithReturning matches the versions that support INSERT … RETURNING: MariaDB 10.5 and later.
var versionsWithReturning = regexp.MustCompile(`^(5\.5\.5-)?(10\.([5-9]|\d\d)|1[1-9]|[2-9]\d)\..*MariaDB`)

func (d *Dialect) Open(ctx context.Context, s dialect.Session, resourceID string) (string, error) {
	d.probeIsolation(ctx, s)
	d.probeSync(ctx, s)
	// DATABASE() must not come first. ShardingSphere-Proxy would handle such a query itself, and return only that
	// column.
	rows, err := s.Query(ctx, "SELECT @@lower_case_table_names, DATABASE(), VERSION()")
	if err != nil {
		return "", fmt.Errorf("ask for the current database: %w", err)
	}
	d.database = dialect.Text(rows[0][1])
	if d.database == "" {
		return "", errors.New("the data source names no database: put it behind the address, …)/database")
	}
	d.caseInsensitiveNames = dialect.Text(rows[0][0]) != "0"
	d.probeCapabilities(ctx, s, dialect.Text(rows[0][2]))
	return resourceID, nil
}

// probeCapabilities sets the capabilities that depend on the server's variant. version is the result of VERSION().
//
// A server that lacks a feature does not know the feature's variable. The errors of the queries can be ignored
// here, because the caller's dialect.ProbeSession reports the transient ones.
func (d *Dialect) probeCapabilities(ctx context.Context, s dialect.Session, version string) {
	d.caps.CatalogSnapshots = !strings.Contains(version, "MariaDB")
	d.caps.ViewsUseSnapshot = strings.Contains(version, "MariaDB")
	d.caps.InsertReturns = versionsWithReturning.MatchString(version)

	// Pipelining is unsafe on Galera: a node may abort a transaction between two statements of one text, report
	// nothing, and run the rest.
	wsrepOn, _ := dialect.QueryText(ctx, s, "SELECT @@wsrep_on")
	isGalera := wsrepOn == "1"
	d.caps.Pipelining = !isGalera
	d.caps.XA = !isGalera
	d.hidesAborts = isGalera && strings.Contains(version, "MariaDB")

	// MySQL 9.6.0 runs cascades in the SQL layer instead of in InnoDB. It can crash in a cascade after a UNION lookup
	// on the referring table.
	nativeForeignKeys, _ := dialect.QueryText(ctx, s, "SELECT @@innodb_native_foreign_keys")
	cascadesInSQLLayer := nativeForeignKeys == "0"
	d.caps.UnionLookups = !cascadesInSQLLayer
	d.caps.CountsCascades = cascadesInSQLLayer
	d.caps.ReplaceKeepsReferences = cascadesInSQLLayer

	// Savepoints may hide aborts in every replication group. This includes a group with a single primary, because a new
	// primary may accept writes while it still applies the former primary's writes.
	group, _ := dialect.QueryText(ctx, s, "SELECT @@group_replication_group_name")
	d.caps.SavepointsHideAborts = group != ""
	if (isGalera || group != "") && d.syncSettings != "" {
		d.caps.SyncSetup = "SET" + strings.TrimPrefix(d.syncSettings, ",")
	}

	// Proxies recognize exactly this spelling, and reply with their own name.
	product, _ := dialect.QueryText(ctx, s, "select @@version_comment limit 1")
	imitation := dialect.ImitatesMySQL(product + version)
	d.caps.OneTrip = d.caps.Pipelining && !imitation
	d.caps.CountChecks = d.caps.OneTrip
	d.caps.GapLocks = !imitation
	d.caps.NamesLockedTables = !imitation && !strings.Contains(version, "MariaDB")
	if !imitation { // An imitation may accept a setting, and then fail later statements because of it.
		d.probeTimeLimits(ctx, s)
		d.probeAutocommit(ctx, s)
	}
}

// Fingerprint returns a hash that identifies the database independently of its address.
func (*Dialect) Fingerprint(ctx context.Context, s dialect.Session) dialect.Fingerprint {
	// The host name is included because it is the only difference between a server and a copy of its files.
	return dialect.Fingerprint{Server: dialect.HashAnswer(ctx, s,
		"SELECT CONCAT_WS(' ', @@hostname, @@port, @@datadir, table_schema, UNIX_TIMESTAMP(create_time)) "+
			"FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'undo_log' AND create_time IS NOT NULL")}
}

// isOwnDatabase reports whether name refers to the data source's database.
func (d *Dialect) isOwnDatabase(name string) bool {
	return name == d.database || d.caseInsensitiveNames && strings.EqualFold(name, d.database)
}

var _ dialect.ProxyDetector = (*Dialect)(nil)

func (*Dialect) ShardingProxy(ctx context.Context, conn *sql.Conn) (string, error) {
	return shardproxy.Detect(ctx, conn, false /* postgres */)
}
