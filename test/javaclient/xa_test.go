//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// xaServices is a Go service and a Java service that use one database in XA mode.
type xaServices struct {
	t           *testing.T
	dialect     schema.Dialect
	java        *javapeer.Peer
	source      string
	goDB, plain *sql.DB
	resource    rm.Resource
}

func (s javaService) startXAServices(t *testing.T, dialect schema.Dialect, dsn string) *xaServices {
	driverName := map[schema.Dialect]string{datasource.MySQL: "mysql", datasource.PostgreSQL: "pgx"}[dialect]
	plain, err := sql.Open(driverName, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, plain.Close()) })
	for _, statement := range []string{
		"CREATE TABLE account (id INT PRIMARY KEY, money INT NOT NULL)", "INSERT INTO account VALUES (1, 100), (2, 100)",
	} {
		_, err := plain.Exec(statement)
		require.NoError(t, err)
	}
	p := &xaServices{t: t, dialect: dialect, java: s.java, source: "xa-" + driverName, plain: plain}
	p.java.Must(javapeer.Command{"op": "datasource", "name": p.source, "url": testenv.JDBC(t, dsn), "xa": true})
	app, err := client.Open(t.Context(), client.Config{Addresses: []string{s.tc.Address()}, ApplicationID: "go-service"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, app.Close(context.Background())) })
	inner, err := mysql.MySQLDriver{}.OpenConnector(dsn)
	if dialect == datasource.PostgreSQL {
		inner, err = stdlib.GetDefaultDriver().(*stdlib.Driver).OpenConnector(dsn)
	}
	require.NoError(t, err)
	connector, err := datasource.Wrap(t.Context(), resourceRecorder{app.RM(), &p.resource}, inner, datasource.Config{
		Driver: driverName, DSN: dsn, Mode: datasource.XA, HoldPrepared: -1, // so that Java can finish what Go prepared
	})
	require.NoError(t, err)
	p.goDB = sql.OpenDB(connector)
	t.Cleanup(func() { assert.NoError(t, p.goDB.Close()) })
	return p
}

func (p *xaServices) begin() (context.Context, string) {
	x := p.java.Must(javapeer.Command{"op": "begin", "name": "xa", "timeout": ampleTimeoutMillis}).XID
	return xid.NewContext(p.t.Context(), x), x
}

// goChanges prepares a branch in Go. javaChanges does the same in Java.
func (p *xaServices) goChanges(ctx context.Context, id, delta int) {
	p.t.Helper()
	_, err := p.goDB.ExecContext(ctx, fmt.Sprintf("UPDATE account SET money = money + %d WHERE id = %d", delta, id))
	require.NoError(p.t, err)
}

func (p *xaServices) javaChanges(x string, id, delta int) {
	p.t.Helper()
	p.java.Must(javapeer.Command{"op": "sql", "datasource": p.source, "xid": x, "statements": []string{
		fmt.Sprintf("UPDATE account SET money = money + %d WHERE id = %d", delta, id),
	}})
}

// inDoubt lists the transaction's prepared branches.
func (p *xaServices) inDoubt(x string) []datasource.PreparedBranch {
	p.t.Helper()
	branches, err := datasource.InDoubt(p.t.Context(), p.plain, p.dialect)
	require.NoError(p.t, err)
	return slices.DeleteFunc(branches, func(b datasource.PreparedBranch) bool { return b.XID != x })
}

// awaitDetached waits until no session of the database has a transaction. On MariaDB, another session must not touch a
// prepared branch before then.
func (p *xaServices) awaitDetached() {
	p.t.Helper()
	if p.dialect != datasource.MySQL {
		return
	}
	require.Eventually(p.t, func() bool {
		n, err := testenv.OpenTransactions(p.t.Context(), p.plain)
		return err == nil && n == 0
	}, patience, 10*time.Millisecond)
}

func (p *xaServices) money() string {
	p.t.Helper()
	var a, b int
	require.NoError(p.t, p.plain.QueryRow("SELECT SUM(CASE id WHEN 1 THEN money ELSE 0 END), SUM(CASE id WHEN 2 THEN money ELSE 0 END) FROM account").Scan(&a, &b))
	return fmt.Sprint(a, " ", b)
}

// testXA checks that the Go and Java branches of one transaction on one database get the same outcome, and that each
// resource manager can finish a branch that the other prepared. Call the returned functions after Java has died, to
// test this for Go.
func (s javaService) testXA(t *testing.T) (left []func(t *testing.T)) {
	maria := s.startXAServices(t, datasource.MySQL, testenv.MariaDB(t))
	postgres := s.startXAServices(t, datasource.PostgreSQL, testenv.PostgreSQL(t))
	for _, p := range []*xaServices{maria, postgres} {
		t.Run(p.source, p.testBoth)
		p.t = t
		left = append(left, p.leaveToGo())
	}
	return left
}

func (p *xaServices) testBoth(t *testing.T) {
	p.t = t
	for _, op := range []string{"rollback", "commit"} {
		ctx, x := p.begin()
		p.goChanges(ctx, 1, -10)
		p.javaChanges(x, 2, 10)
		require.Len(t, p.inDoubt(x), 2)
		p.java.Must(javapeer.Command{"op": op, "xid": x})
		require.Eventually(t, func() bool { return len(p.inDoubt(x)) == 0 }, patience, 20*time.Millisecond, op)
	}
	assert.Equal(t, "90 110", p.money())

	for _, commit := range []bool{false, true} {
		ctx, x := p.begin()
		p.goChanges(ctx, 1, -10)
		b := p.inDoubt(x)[0]
		p.awaitDetached()
		want := map[bool]string{true: "PhaseTwo_Committed", false: "PhaseTwo_Rollbacked"}[commit]
		got := p.java.Must(javapeer.Command{"op": "finish", "datasource": p.source, "xid": x, "branch": b.ID, "commit": commit})
		require.Equal(t, want, got.Status, "Java finishes Go's branch")
		require.Empty(t, p.inDoubt(x))
	}
	assert.Equal(t, "80 110", p.money())
}

// leaveToGo makes Java prepare branches. Call end after Java has died, to make Go finish them.
func (p *xaServices) leaveToGo() (end func(t *testing.T)) {
	_, committed := p.begin()
	p.javaChanges(committed, 1, 10)
	rolledBack := ""
	if p.dialect == datasource.PostgreSQL { // on MariaDB, Java's pool would reuse the session that is still prepared
		_, rolledBack = p.begin()
		p.javaChanges(rolledBack, 2, 10)
	}
	return func(t *testing.T) {
		p.t = t
		p.awaitDetached()
		finish := func(x string, end func(context.Context, rm.Branch) (protocol.BranchStatus, error), want protocol.BranchStatus) {
			require.Len(t, p.inDoubt(x), 1)
			status, err := end(t.Context(), rm.Branch{XID: x, ID: p.inDoubt(x)[0].ID, Type: protocol.TypeXA, ResourceID: p.resource.ID()})
			require.NoError(t, err)
			require.Equal(t, want, status, "Go finishes Java's branch")
			require.Empty(t, p.inDoubt(x))
		}
		if rolledBack != "" {
			finish(rolledBack, p.resource.Rollback, protocol.BranchPhaseTwoRollbacked)
		}
		finish(committed, p.resource.Commit, protocol.BranchPhaseTwoCommitted)
		assert.Equal(t, "90 110", p.money())
	}
}
