//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// shardedBank is ShardingSphere-JDBC on databases 0 and 1, and a Go service on databases 1 and 2.
type shardedBank struct {
	java          *javapeer.Peer
	app           *client.Client
	plain         [3]*sql.DB
	shard, ledger *sql.DB
}

func startShardedBank(t *testing.T, classpath string) (b shardedBank) {
	address := testenv.Qiao(t).Address()
	var dsns, urls [3]string
	for i := range dsns {
		dsns[i] = testenv.MySQL(t)
		urls[i], b.plain[i] = database(t, dsns[i])
	}
	user, err := mysql.ParseDSN(dsns[0])
	require.NoError(t, err)
	config, err := os.ReadFile("shardingsphere/sharding.yaml")
	require.NoError(t, err)
	fill := strings.NewReplacer("URL0", urls[0], "URL1", urls[1], "USER", user.User, "PASSWORD", user.Passwd)
	b.java = javapeer.Launch(t, javapeer.Program{
		Classpath: classpath, Main: "qiao.Sharded", Args: []string{fill.Replace(string(config))},
		Options: []string{"-Dservice.default.grouplist=" + address},
	})
	b.app, err = client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "go-bank"})
	require.NoError(t, err)
	open := func(dsn string) *sql.DB {
		db, err := datasource.Open(t.Context(), b.app.RM(), datasource.Config{Driver: "mysql", DSN: dsn, JavaPackage: "io.seata"})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, db.Close()) })
		return db
	}
	b.shard, b.ledger = open(dsns[1]), open(dsns[2])
	t.Cleanup(func() { assert.NoError(t, b.app.Close(context.Background())) })
	return b
}

// expect waits for phase two, and then checks the balance of one account in each database.
func (b shardedBank) expect(t *testing.T, story string, want ...int) {
	t.Helper()
	require.Eventually(t, func() bool {
		return undoRows(t, b.plain[0])+undoRows(t, b.plain[1])+undoRows(t, b.plain[2]) == 0
	}, patience, 50*time.Millisecond, story)
	got := []int{accounts(t, b.plain[0])["bob"], accounts(t, b.plain[1])["ann"], accounts(t, b.plain[2])["ann"]}
	require.Equal(t, want, got, story)
}

func TestShardingSphere(t *testing.T) {
	const classpathVariable = "QIAO_TEST_SHARDINGSPHERE"
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.NeedJava(t)
		classpath, err := javapeer.Compile("shardingsphere", "shardingsphere/Sharded.java")
		require.NoError(t, err)
		testenv.MySQL(t) // installs MySQL
		testenv.RunInNamespace(t, classpathVariable+"="+classpath, testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
		return
	}
	b := startShardedBank(t, os.Getenv(classpathVariable))
	const debit = "UPDATE account SET money = money - 10 WHERE id IN (1, 2)" // one row of each shard
	credit := func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET money = money + 20 WHERE id = 1")
		return err
	}
	inGo := func(want error, work func(context.Context) error) {
		require.ErrorIs(t, b.app.TM().Run(t.Context(), tm.Options{Name: "transfer"}, work), want)
	}
	declined := errors.New("declined")

	for i, end := range []string{"rollback", "commit"} {
		ctx := xid.NewContext(t.Context(), b.java.Must(javapeer.Command{"op": "begin"}).XID)
		b.java.Must(javapeer.Command{"op": "update", "sql": debit})
		require.NoError(t, credit(ctx, b.ledger))
		inGo(rm.ErrLockConflict, func(ctx context.Context) error { return credit(ctx, b.shard) })
		b.java.Must(javapeer.Command{"op": end})
		b.expect(t, "Java begins, "+end, 100-10*i, 100-10*i, 100+20*i)
	}
	for i, end := range []error{declined, nil} {
		inGo(end, func(ctx context.Context) error {
			b.java.Must(javapeer.Command{"op": "join", "xid": xid.Owner(ctx), "sql": debit})
			require.NoError(t, credit(ctx, b.ledger))
			return end
		})
		b.expect(t, "Go begins", 90-10*i, 90-10*i, 120+20*i)
	}
	inGo(declined, func(ctx context.Context) error {
		require.NoError(t, credit(ctx, b.shard))
		b.java.Must(javapeer.Command{"op": "begin"})
		require.Contains(t, b.java.Do(javapeer.Command{"op": "update", "sql": debit}).Error, "Global lock wait timeout")
		b.java.Must(javapeer.Command{"op": "rollback"})
		return declined
	})
	b.expect(t, "Java respects Go's lock", 80, 80, 140)

	inGo(declined, func(ctx context.Context) error {
		b.java.Must(javapeer.Command{"op": "bind", "xid": xid.Owner(ctx), "sql": "UPDATE account SET money = 0 WHERE id = 1"})
		return declined
	})
	b.expect(t, "as the guide warns, ShardingSphere bypasses Seata if the XID is bound first", 80, 0, 140)
}
