//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// typed defines a column of every PostgreSQL type that Java itself can restore.
const typed = `(id BIGINT PRIMARY KEY, i2 SMALLINT, i4 INT, i8 BIGINT, num NUMERIC(20,4), f4 REAL, f8 DOUBLE PRECISION, flag BOOLEAN, ch CHAR(5), vc VARCHAR(20),
	tx TEXT, bin BYTEA, dt DATE, tm TIME, ts TIMESTAMP, tstz TIMESTAMPTZ, u UUID, js JSON, jb JSONB, iv INTERVAL, ip INET, b8 BIT(8), vb VARBIT(8), o OID,
	r INT4RANGE, a4 INT[], at TEXT[], an NUMERIC[], ab BOOLEAN[], nul TEXT)`

func typedRow(id int) string {
	return fmt.Sprintf(`(%d, -5, 30, 9223372036854775807, 12345678901234.5678, 2.5, 0.1, true, 'ab', '张三''"\x', E'some text\n2nd', '\x0001ff',
	'1990-01-02', '13:14:15', '2024-05-06 07:08:09.123456', '2024-05-06 07:08:09.5+08', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"k":  1}', '{"k": [1, 2.50]}',
	'1 year 2 mons -3 days 04:05:06.789', '10.0.0.1/8', b'10100101', b'101', 42, '[1,5)', '{1,NULL,3}', '{a,"b,c",NULL,"NULL",""}', '{1.50,2}', '{t,f}', NULL)`, id)
}

// postgreSQL creates the tables in a new database. It returns the DSN for Go, the JDBC URL for Java, and a handle that
// takes no part in global transactions.
func postgreSQL(t *testing.T) (dsn, jdbc string, db *sql.DB) {
	dsn = testenv.PostgreSQL(t)
	db, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.PostgreSQL))
	for _, statement := range []string{
		"CREATE TABLE account (id BIGSERIAL PRIMARY KEY, owner VARCHAR(20), money BIGINT NOT NULL)",
		"INSERT INTO account (owner, money) VALUES ('ann', 100), ('bob', 100)",
		"CREATE TABLE typed " + typed, "INSERT INTO typed VALUES " + typedRow(1) + ", " + typedRow(2),
		"CREATE TABLE code (id INT PRIMARY KEY, name VARCHAR(20) UNIQUE)", "INSERT INTO code VALUES (1, 'one')",
		"CREATE SCHEMA other", `CREATE TABLE other."Thing" (k1 VARCHAR(20), k2 DATE, v INT, PRIMARY KEY (k2, k1))`,
		`INSERT INTO other."Thing" VALUES ('a', '2024-05-06', 1), ('b', '2024-05-06', 2)`,
	} {
		_, err := db.Exec(statement)
		require.NoError(t, err, statement)
	}
	return dsn, testenv.JDBC(t, dsn), db
}

// testOnPostgreSQL checks that Go and Java services can share a PostgreSQL database. They must agree on its resource
// id, see each other's row locks, and read each other's undo records.
func (m *mixed) testOnPostgreSQL(t *testing.T) {
	if *long {
		t.Run("begun by Go", m.testBegunByGo)
		t.Run("begun by Java", m.testBegunByJava)
		t.Run("one row, two languages", m.testConflict)
	}
	t.Run("one row of another schema", m.testConflictOfKeys)
	t.Run("Java rolls back what Go wrote", m.testJavaUndoesGo)
}

// testConflictOfKeys checks that both languages build the same lock key for a table with a schema, and for a composite
// key, whose columns are in the key's own order.
func (m *mixed) testConflictOfKeys(t *testing.T) {
	mine := begin(m.java)
	require.Empty(t, m.javaSQL(mine, `UPDATE other."Thing" SET v = 5 WHERE k1 = 'a'`).Error)
	x := begin(m.java)
	ctx, cancel := context.WithTimeout(xid.NewContext(t.Context(), x), patience)
	defer cancel()
	_, err := m.goDB.ExecContext(ctx, `UPDATE other."Thing" SET v = 6 WHERE k1 = 'b'`)
	require.NoError(t, err, "another row is free")
	_, err = m.goDB.ExecContext(ctx, `DELETE FROM other."Thing" WHERE k1 = 'a'`)
	require.ErrorContains(t, err, "held by "+mine)
	assert.Contains(t, m.javaSQL(mine, `UPDATE other."Thing" SET v = 7 WHERE k1 = 'b'`).Error, "LockConflict")
	for _, y := range []string{mine, x} {
		require.Equal(t, "Rollbacked", m.java.Must(javapeer.Command{"op": "rollback", "xid": y}).Status)
	}
	assert.Equal(t, []string{"1", "2"}, m.column(t, `SELECT v::text FROM other."Thing" ORDER BY k1`))
}

// changesOfTypes returns statements that change rows with columns of every type.
func changesOfTypes() []string {
	return []string{
		"UPDATE typed SET num = 7, js = '{}', u = gen_random_uuid(), tstz = now(), ts = now(), a4 = '{9}', ip = '1.2.3.4', iv = '5 hours', b8 = b'11111111' WHERE id = 1",
		"DELETE FROM typed WHERE id = 2", "INSERT INTO typed VALUES " + typedRow(3),
	}
}

func (m *mixed) column(t *testing.T, query string) (all []string) {
	rows, err := m.plain.Query(query)
	require.NoError(t, err)
	defer func() { assert.NoError(t, rows.Close()) }()
	for rows.Next() {
		var v string
		require.NoError(t, rows.Scan(&v))
		all = append(all, v)
	}
	require.NoError(t, rows.Err())
	return all
}
