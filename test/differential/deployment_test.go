//go:build unix

package differential

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// deployment is the way in which a service reaches its database.
type deployment struct {
	name    string
	product products
	callers int
	options string // of the DSN
	// limited is true if the user may only read and write rows. maxConns is that user's connection limit, or 0.
	limited  bool
	maxConns int
	// hidden lists the PostgreSQL catalogues that the limited user may not read.
	hidden string
	// pooled is the number of sessions of a PgBouncer in transaction mode, or 0 if there is no PgBouncer.
	pooled int
}

var deployments = []deployment{
	{name: "SQLite", product: sqlite, callers: 1},
	{name: "PostgreSQL", product: postgres15, callers: 3},
	{name: "PostgreSQL_limited", product: postgres15, callers: 3, limited: true, options: "default_query_exec_mode=simple_protocol"},
	{name: "PostgreSQL_hardened", product: postgres15, callers: 1, limited: true, hidden: "pg_foreign_table, pg_locks, pg_stat_activity"},
	{name: "PgBouncer", product: postgres15, callers: 8, pooled: 4, options: "default_query_exec_mode=exec"},
	{name: "PgBouncer_one_session", product: postgres15, callers: 1, pooled: 1, options: "default_query_exec_mode=exec"},
	{name: "MariaDB", product: mariaDB, callers: 3},
	{name: "MariaDB_compressed", product: mariaDB, callers: 2, limited: true, options: "compress=true&parseTime=true"},
	{name: "MariaDB_small_packets", product: mariaDB, callers: 2, options: "maxAllowedPacket=4096&clientFoundRows=true"},
	{name: "MySQL", product: mySQL8, callers: 3, options: "interpolateParams=true&multiStatements=true"},
	{name: "MySQL_limited", product: mySQL8, callers: 3, limited: true},
	{name: "MySQL_two_connections", product: mySQL8, callers: 1, limited: true, maxConns: 2},
}

func (d deployment) database() database {
	return databases[slices.IndexFunc(databases, func(db database) bool { return db.product == d.product })]
}

// create creates a database. It returns the DSN, and a pool of the plain driver with all privileges.
func (d deployment) create(t *testing.T) (dsn string, admin *sql.DB) {
	dsn = createDatabase(t, d.database())
	if d.options != "" {
		separator := "?"
		if strings.Contains(dsn, "?") {
			separator = "&"
		}
		dsn += separator + d.options
	}
	admin, err := sql.Open(d.database().driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, admin.Close()) })
	return dsn, admin
}

// connection sets up the service's access to a database whose tables exist.
func (d deployment) connection(t *testing.T, dsn string, admin *sql.DB) Connection {
	user := "u" + strings.ToLower(rand.Text())
	run := func(statements ...string) {
		for _, text := range statements {
			_, err := admin.Exec(strings.ReplaceAll(text, "{user}", user))
			require.NoError(t, err, text)
		}
	}
	const grant = "GRANT SELECT, INSERT, UPDATE, DELETE ON "
	switch {
	case d.limited && d.database().is(postgres):
		run("CREATE USER {user} PASSWORD 'secret'", grant+"ALL TABLES IN SCHEMA public TO {user}",
			"GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO {user}")
		if d.hidden != "" {
			run("REVOKE SELECT ON " + d.hidden + " FROM PUBLIC")
		}
		t.Cleanup(func() { run("DROP OWNED BY {user}", "DROP USER {user}") })
		parsed, err := url.Parse(dsn)
		require.NoError(t, err)
		parsed.User = url.UserPassword(user, "secret")
		dsn = parsed.String()
	case d.limited:
		run(fmt.Sprint("CREATE USER {user} IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS ", d.maxConns), grant+"* TO {user}")
		t.Cleanup(func() { run("DROP USER {user}") })
		parsed, err := mysql.ParseDSN(dsn)
		require.NoError(t, err)
		parsed.User, parsed.Passwd = user, "secret"
		dsn = parsed.FormatDSN()
	}
	if d.pooled > 0 {
		dsn = testenv.PgBouncer(t, dsn, "transaction", fmt.Sprint("default_pool_size=", d.pooled))
	}
	return Connection{Driver: d.database().driver, DSN: dsn, MaxOpen: d.maxConns / 2}
}
