//go:build linux

package javaclient

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Go debits an account, and Java inserts an order that violates a deferred foreign key at PREPARE.
func TestSpringBootFailsToPrepare(t *testing.T) {
	eachBootVersion(t, func(t *testing.T, version string) {
		// Each case has its own pool: after an XA branch, Java may get a connection that it cannot use.
		all := []*mixed{{}, {}, {}}
		for _, m := range all {
			m.dsn, m.url, m.plain = postgreSQL(t)
			execAll(t, m.plain, "CREATE TABLE orders (code INT REFERENCES code DEFERRABLE INITIALLY DEFERRED)")
		}
		my, maria := &mixed{dsn: testenv.MySQL(t)}, &mixed{dsn: testenv.MariaDB(t)}
		my.url, my.plain = database(t, my.dsn)
		maria.url, maria.plain = database(t, maria.dsn)
		maria.url = strings.Replace(maria.url, "jdbc:mysql:", "jdbc:mariadb:", 1)
		startBoot(t, testenv.Qiao(t, "--xa-failure-rolls-back"), version, "XA", append(all, my, maria)...)
		t.Run("MySQL as advised", my.testOverlappingXABranches)
		t.Run("MariaDB as advised", maria.testOverlappingXABranches)
		order := func(m *mixed, insert string) error {
			return runInGo(t, m.goApp, "order", func(ctx context.Context) error {
				_, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money - 1 WHERE owner = 'ann'")
				require.NoError(t, err)
				require.Empty(t, m.inJava(xid.FromContext(ctx), insert).Error, "Spring reports no error of PREPARE")
				return nil
			})
		}
		const valid, invalid = "INSERT INTO orders VALUES (1)", "INSERT INTO orders VALUES (2)"
		require.NoError(t, order(all[0], valid))
		assert.Equal(t, "1\n", all[0].dump(t, "SELECT code FROM orders"))
		assert.ErrorContains(t, order(all[1], invalid), "Rollback")
		assert.Equal(t, 100, accounts(t, all[1].plain)["ann"])
		byJava := all[2].java.Do(javapeer.Command{"op": "global", "datasource": all[2].source, "statements": []string{invalid}})
		assert.Contains(t, byJava.Error, "will be rollback[TC]", "a time-out is the only answer that Java takes for a rollback")
	})
}

// testOverlappingXABranches commits one branch while another is prepared, more often than the pool has connections.
func (m *mixed) testOverlappingXABranches(t *testing.T) {
	const rounds, debit = 12, "UPDATE account SET money = money - 1 WHERE id = "
	for range rounds {
		x := begin(m.java)
		require.Empty(t, m.inJava(x, debit+"1").Error)
		m.java.Must(javapeer.Command{"op": "global", "datasource": m.source, "statements": []string{debit + "2"}})
		m.end(t, x)
	}
	assert.Equal(t, map[string]int{"ann": 100, "bob": 100 - rounds}, accounts(t, m.plain))
}

// withXADrivers replaces the JDBC drivers that Spring Boot selects with the versions that docs/saga.md
// recommends.
func withXADrivers(t *testing.T, classpath string) string {
	drivers, err := testenv.MavenClasspath([]byte(`<project>
  <modelVersion>4.0.0</modelVersion><groupId>io.qiao</groupId><artifactId>xa-drivers</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId><version>8.0.33</version></dependency>
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId><version>2.7.12</version></dependency>
  </dependencies>
</project>`))
	require.NoError(t, err)
	others := slices.DeleteFunc(strings.Split(classpath, ":"), func(jar string) bool {
		return strings.Contains(jar, "mysql-connector-j") || strings.Contains(jar, "mariadb-java-client")
	})
	return strings.Join(append(others, drivers), ":")
}
