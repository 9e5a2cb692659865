//go:build linux

package javaclient

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
)

// eachBootVersion runs a test with the latest Seata version, and with -long also with the previous version.
func eachBootVersion(t *testing.T, test func(t *testing.T, version string)) {
	t.Parallel()
	testenv.NeedJava(t)
	versions := []string{"2.6.0"}
	if *long {
		versions = append(versions, "2.5.0")
	}
	for _, version := range versions {
		t.Run(version, func(t *testing.T) { test(t, version) })
	}
}

// startBoot starts the Spring Boot service on the databases, and a Go service on each.
func startBoot(t *testing.T, tc *testenv.Coordinator, version, mode string, databases ...*mixed) {
	classpath, err := javapeer.Compile("boot", "boot/src/main/java", "-Dseata.version="+version)
	require.NoError(t, err)
	if mode == "XA" {
		classpath = withXADrivers(t, classpath)
	}
	program := javapeer.Program{Classpath: classpath, Main: "qiao.boot.Service", Options: []string{
		"-Duser.timezone=" + javaZone, "-Dspring.application.name=boot-service", "-Dseata.service.vgroup-mapping.default_tx_group=default",
		"-Dseata.service.grouplist.default=" + tc.Address(), "-Dseata.data-source-proxy-mode=" + mode,
	}}
	for _, m := range databases {
		program.Args = append(program.Args, m.url)
	}
	java := javapeer.Launch(t, program)
	for _, m := range databases {
		m.tc = tc
		m.java = java
		m.source = m.url
		m.startGo(t, datasource.Config{})
		t.Cleanup(func() { m.stopGo(t) })
	}
}

// TestSpringBootUndoesOnlyWhatItRestores verifies the lists in datasource/undo/java.go against a real Java service.
func TestSpringBootUndoesOnlyWhatItRestores(t *testing.T) {
	eachBootVersion(t, func(t *testing.T, version string) {
		pg, my, maria := new(mixed), &mixed{dsn: testenv.MySQL(t)}, &mixed{dsn: testenv.MariaDB(t)}
		pg.dsn, pg.url, pg.plain = postgreSQL(t)
		my.url, my.plain = database(t, my.dsn)
		maria.url, maria.plain = database(t, maria.dsn)
		maria.url = strings.Replace(maria.url, "jdbc:mysql:", "jdbc:mariadb:", 1)
		startBoot(t, testenv.Qiao(t), version, "AT", pg, my, maria)
		t.Run("Java rolls back what Go wrote", pg.testJavaUndoesGo)
		t.Run("Java and Go name MariaDB differently", maria.testLocksUnderTwoNames)
		t.Run("PostgreSQL", func(t *testing.T) { pg.testChanges(t, "PostgreSQL", postgresChanges()) })
		t.Run("MySQL", func(t *testing.T) { my.testChanges(t, "MySQL", mysqlChanges()) })
		t.Run("MariaDB", func(t *testing.T) { maria.testChanges(t, "MariaDB", mariaDBChanges()) })
		t.Run("Go undoes Java's arrays", pg.testJavasArrays)
		t.Run("rollbacks wait for Go", pg.testWaitForGo)
		if version != "2.5.0" {
			t.Run("binary keys", my.testBinaryKeys)
		}
	})
}

// Java's resource id begins with jdbc:mariadb:, and Go's default with jdbc:mysql:.
func (m *mixed) testLocksUnderTwoNames(t *testing.T) {
	const debit = "UPDATE account SET money = money - 1 WHERE owner = 'ann'"
	before := accounts(t, m.plain)
	ofGo := begin(m.java)
	ofJava := begin(m.java)
	require.NoError(t, m.inGo(t, ofGo, debit))
	require.Contains(t, m.inJava(ofJava, debit).Error, "LockConflictException")
	m.end(t, ofGo)
	require.Empty(t, m.inJava(ofJava, debit).Error)
	ofGo = begin(m.java)
	require.ErrorIs(t, m.inGo(t, ofGo, debit), rm.ErrLockConflict)
	m.end(t, ofGo)
	m.end(t, ofJava)
	require.Equal(t, before, accounts(t, m.plain))
}

func (m *mixed) testChanges(t *testing.T, server string, changes []change) {
	resourceID, _, _ := strings.Cut(m.url, "?")
	for _, m.zoneUnknown = range []bool{true, false} {
		m.reopen(t, datasource.Config{ResourceID: resourceID})
		for i, c := range changes {
			otherServer := c.server != "" && c.server != server
			// A change that needs no time zone must work without JavaZone, and a change that Java cannot undo must be
			// kept from Java even with JavaZone. The opposite combinations add nothing.
			redundant := c.undoneBy == javaToo && !m.zoneUnknown || c.undoneBy == goOnly && m.zoneUnknown
			if otherServer || redundant {
				continue
			}
			c = c.named(fmt.Sprintf("t%d_%t", i, m.zoneUnknown))
			t.Run(c.name, func(t *testing.T) {
				m.testChange(t, c, c.undoneBy == javaToo || c.undoneBy == javaInZone && !m.zoneUnknown)
			})
		}
	}
}

// testChange asks Java to roll back a branch of Go. If javaMay is true, Java must restore the rows. Otherwise it must
// change nothing, and leave the rollback to Go.
func (m *mixed) testChange(t *testing.T, c change, javaMay bool) {
	execAll(t, m.plain, c.setup...)
	before, x := m.dump(t, c.query), begin(m.java)
	require.NoError(t, m.inGo(t, x, c.statements...))
	after := m.dump(t, c.query)
	b := m.branch(t, x)
	require.NotEqual(t, before, after)
	if status := m.undoInJava(b); javaMay {
		require.Equal(t, javaRolledBack, status)
	} else {
		assert.Equal(t, javaTriesAgain, status)
		assert.Equal(t, after, m.dump(t, c.query))
		m.undoInGo(t, b)
	}
	assert.Equal(t, before, m.dump(t, c.query))
}

func (m *mixed) testJavasArrays(t *testing.T) {
	for i, c := range postgresArrays() {
		c = c.named(fmt.Sprint("array", i))
		t.Run(c.name, func(t *testing.T) {
			execAll(t, m.plain, c.setup...)
			before, x := m.dump(t, c.query), begin(m.java)
			require.Empty(t, m.inJava(x, c.statements...).Error)
			require.NotEqual(t, before, m.dump(t, c.query))
			m.undoInGo(t, m.branch(t, x))
			assert.Equal(t, before, m.dump(t, c.query))
		})
	}
}

// testWaitForGo rolls back while only Java is connected.
func (m *mixed) testWaitForGo(t *testing.T) {
	const query = "SELECT * FROM waiting ORDER BY id"
	execAll(t, m.plain, "CREATE TABLE waiting (id INT PRIMARY KEY, tags TEXT[])", "INSERT INTO waiting VALUES (1, '{a,b}')")
	before := m.dump(t, query)
	unreadable := begin(m.java)
	dirty := begin(m.java)
	older := begin(m.java)
	require.NoError(t, m.inGo(t, unreadable, "DELETE FROM waiting"))
	require.NoError(t, m.inGo(t, dirty, "UPDATE account SET money = 1 WHERE owner = 'ann'"))
	execAll(t, m.plain, "UPDATE account SET money = 2 WHERE owner = 'ann'")
	_, err := m.goApp.RM().RegisterBranch(t.Context(), rm.Registration{XID: older, Type: protocol.TypeAT, ResourceID: m.resource.ID(), RequestKey: "1"})
	require.NoError(t, err)
	m.stopGo(t)

	await := func(x, status, reason string) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			shown, err := (&operator.Client{Server: m.tc.Address()}).Transaction(t.Context(), x)
			require.NoError(c, err)
			assert.Equal(c, status, shown.Status)
			assert.Contains(c, shown.Reason, reason)
		}, patience, 50*time.Millisecond)
	}
	for _, x := range []string{unreadable, dirty, older} {
		rollBack(t, m.tc.Address(), x)
		await(x, "RollbackRetrying", "waits for a service that opens this database with Qiao's Go SDK")
	}
	assert.Empty(t, m.dump(t, query))
	m.startGo(t, datasource.Config{})
	await(unreadable, "Rollbacked", "")
	await(older, "Rollbacked", "")
	await(dirty, "RollbackFailed", "money")
	assert.Equal(t, before, m.dump(t, query))
	assert.Equal(t, 2, accounts(t, m.plain)["ann"])
}

func (m *mixed) undoInGo(t *testing.T, b rm.Branch) {
	t.Helper()
	_, err := m.resource.Rollback(t.Context(), b)
	require.NoError(t, err)
}

func execAll(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
}
