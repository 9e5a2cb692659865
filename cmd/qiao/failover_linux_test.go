package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/doctor"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var addressInDSN = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// floatingAddress starts a TCP proxy to the database server of the DSN target, and returns a DSN that uses the proxy.
// move closes the proxy's connections, and redirects it to the server of another DSN. After move(""), it leads to no
// server.
func floatingAddress(t *testing.T, target string) (dsn string, move func(string)) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	dsn = addressInDSN.ReplaceAllString(target, listener.Addr().String())
	var mu sync.Mutex
	var open []net.Conn
	var running sync.WaitGroup
	move = func(to string) {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range open {
			_ = c.Close()
		}
		target = to
		open = nil
	}
	pump := func(to, from net.Conn) { running.Go(func() { _, _ = io.Copy(to, from); _ = to.Close() }) }
	running.Go(func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			mu.Lock()
			if far, err := net.Dial("tcp", addressInDSN.FindString(target)); err == nil {
				open = append(open, near, far)
				pump(near, far)
				pump(far, near)
			} else {
				_ = near.Close()
			}
			mu.Unlock()
		}
	})
	t.Cleanup(func() { _ = listener.Close(); move(""); running.Wait() })
	return dsn, move
}

// seller is a service that inserts a row for each order.
type seller struct {
	t    *testing.T
	c    *client.Client
	db   *sql.DB
	stop func()
}

func startSeller(t *testing.T, p *serverProcess, cfg datasource.Config) *seller {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{p.address}, ApplicationID: "seller"})
	require.NoError(t, err)
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	s := &seller{t, c, db, sync.OnceFunc(func() { _ = db.Close(); _ = c.Close(context.Background()) })}
	t.Cleanup(s.stop)
	return s
}

// sell inserts a sale in a new global transaction, and leaves the transaction undecided. The returned function commits
// it.
func (s *seller) sell(key string) (commit func()) {
	ctx := s.t.Context()
	tx, err := s.c.TM().Begin(ctx, tm.Options{Name: "sell", BusinessKey: key, Timeout: time.Hour})
	require.NoError(s.t, err)
	inside := xid.NewContext(ctx, tx.XID())
	_, err = s.db.ExecContext(inside, "INSERT INTO sale VALUES ('"+key+"')")
	require.NoError(s.t, err)
	require.NoError(s.t, inflight.ScopeOf(inside).PrepareForReply(ctx)) // prepares an XA branch, as a handler would
	return func() { require.NoError(s.t, tx.Commit(ctx)) }
}

func administer(t *testing.T, driver, dsn string, statements ...string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	for _, statement := range statements {
		_, err = db.Exec(statement)
		require.NoError(t, err, statement)
	}
	return db
}

func prepareSales(t *testing.T, driver, dsn string) *sql.DB {
	_, err := undoTable("--driver", driver, "--dsn", dsn)
	require.NoError(t, err)
	return administer(t, driver, dsn, "CREATE TABLE sale (id VARCHAR(40) PRIMARY KEY)")
}

// reportedCauses returns the causes of the examples that "qiao doctor" reports for a kind of hazard.
func reportedCauses(p *serverProcess, kind ext.HazardKind) (causes []string) {
	out, _ := command("doctor", "--server", p.address, "--json")
	var report struct{ Findings []doctor.Finding }
	_ = json.NewDecoder(strings.NewReader(out)).Decode(&report)
	for _, f := range report.Findings {
		if f.Check == "hazard "+string(kind) {
			for _, e := range f.Examples {
				causes = append(causes, e.Cause)
			}
		}
	}
	return causes
}

func awaitCause(t *testing.T, p *serverProcess, kind ext.HazardKind) string {
	t.Helper()
	require.Eventually(t, func() bool { return reportedCauses(p, kind) != nil }, time.Minute, 200*time.Millisecond, "%s", kind)
	return reportedCauses(p, kind)[0]
}

func awaitHistory(t *testing.T, p *serverProcess, args []string, keys ...string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		out, err := command("tx", append(args, "--server", p.address, "--json")...)
		require.NoError(c, err)
		var page operator.History
		require.NoError(c, json.Unmarshal([]byte(out), &page))
		var listed []string
		for _, f := range page.Items {
			listed = append(listed, f.Key)
		}
		require.ElementsMatch(c, keys, listed)
	}, time.Minute, 200*time.Millisecond)
}

func TestThePromotionOfALaggingReplicaIsReported(t *testing.T) {
	t.Parallel()
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		server, primary := testenv.OwnPostgreSQL(t)
		prepareSales(t, "pgx", primary)
		administer(t, "pgx", primary, "CREATE USER app PASSWORD 'app'", "GRANT ALL ON ALL TABLES IN SCHEMA public TO app",
			"GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO app")
		upstream, cut := floatingAddress(t, primary)
		replica := testenv.PostgreSQLReplica(t, upstream)
		unprivileged := regexp.MustCompile(`//.*@`).ReplaceAllString(primary, "//app:app@")
		testPromotion(t, "pgx", unprivileged, replica, cut, func() {
			server.Kill()
			administer(t, "pgx", replica, "SELECT pg_promote()")
		})
	})
	t.Run("MariaDB", func(t *testing.T) {
		t.Parallel()
		server, primary := testenv.OwnMariaDB(t, "--log-bin=binlog", "--server-id=1")
		_, replica := testenv.OwnMariaDB(t, "--server-id=2", "--read-only")
		var position string
		admin := administer(t, "mysql", primary, "GRANT REPLICATION SLAVE ON *.* TO copy@'127.0.0.1' IDENTIFIED BY 'copy'")
		require.NoError(t, admin.QueryRow("SELECT @@gtid_binlog_pos").Scan(&position))
		upstream, cut := floatingAddress(t, primary)
		_, port, _ := net.SplitHostPort(addressInDSN.FindString(upstream))
		administer(t, "mysql", replica, "SET GLOBAL gtid_slave_pos = '"+position+"'", "CHANGE MASTER TO master_host = '127.0.0.1', "+
			"master_user = 'copy', master_password = 'copy', master_use_gtid = slave_pos, master_port = "+port, "START SLAVE")
		require.NoError(t, prepareSales(t, "mysql", primary).QueryRow("SELECT @@gtid_binlog_pos").Scan(&position))
		administer(t, "mysql", replica, "DO MASTER_GTID_WAIT('"+position+"', 60)")
		testPromotion(t, "mysql", primary, replica, cut, func() {
			server.Kill()
			administer(t, "mysql", replica, "STOP SLAVE", "SET GLOBAL read_only = 0")
		})
	})
}

func testPromotion(t *testing.T, driver, primary, replica string, moveUpstream func(string), promote func()) {
	dsn, move := floatingAddress(t, primary)
	services := []*struct {
		name             string
		mode             datasource.Mode
		restarts, proves bool
		*seller
		p      *serverProcess // each service has its own server, so that the services' reports cannot be confused
		lost   []string
		commit func()
	}{
		{name: "at", proves: true},
		{name: "xa", mode: datasource.XA, proves: driver == "pgx"},
		{name: "restarted", restarts: true},
	}
	for _, s := range services {
		s.p = startServerProcess(t, t.TempDir())
		s.seller = startSeller(t, s.p, datasource.Config{Driver: driver, DSN: dsn, Mode: s.mode})
	}
	eventuallyPrints(t, "NOTE    durability: it has asynchronous replicas (1)", "doctor", "--server", services[0].p.address, "--dsn", dsn)

	moveUpstream("")
	for _, s := range services {
		for i := range 3 {
			s.lost = append(s.lost, fmt.Sprint(s.name, "-", i))
			s.sell(s.lost[i])()
		}
		rolledBackOrder(t, s.p) // uses a different resource
	}
	for _, s := range services {
		awaitHistory(t, s.p, []string{"history", "--status", "Committed"}, s.lost...)
		require.Empty(t, reportedCauses(s.p, ext.HazardFailover))
		require.Empty(t, reportedCauses(s.p, ext.HazardLostBranch))
		if s.proves {
			s.commit, s.lost = s.sell(s.name+"-open"), append(s.lost, s.name+"-open")
		}
		if s.restarts {
			s.stop()
		}
	}
	promote()
	move(replica)

	for _, s := range services {
		if s.restarts {
			startSeller(t, s.p, datasource.Config{Driver: driver, DSN: dsn})
		}
		quoted := strings.Split(awaitCause(t, s.p, ext.HazardFailover), "`")[1]
		if s.proves {
			s.commit()
			require.Contains(t, awaitCause(t, s.p, ext.HazardLostBranch), s.name+"-open")
		}
		args := strings.Fields(strings.ReplaceAll(strings.TrimPrefix(quoted, "qiao tx "), "'", ""))
		awaitHistory(t, s.p, args, s.lost...)
		awaitHistory(t, s.p, append(args, "--began-before", "1h"))
		require.Len(t, reportedCauses(s.p, ext.HazardFailover), 1)
	}
	require.ErrorIs(t, administer(t, driver, replica).QueryRow("SELECT id FROM sale").Scan(new(string)), sql.ErrNoRows, "all are lost")
}

func TestARestartHidesNoSecondNameAndIsNoFailover(t *testing.T) {
	t.Parallel()
	server, dsn := testenv.OwnPostgreSQL(t)
	prepareSales(t, "pgx", dsn)
	data := t.TempDir()
	p := startServerProcess(t, data)
	commit := startSeller(t, p, datasource.Config{Driver: "pgx", DSN: dsn}).sell("kept")
	server.Kill()
	server.Restart()
	alias, _ := floatingAddress(t, dsn)
	startSeller(t, p, datasource.Config{Driver: "pgx", DSN: alias})
	awaitCause(t, p, ext.HazardTwoNames) // must be reported although the first service is idle
	commit()
	awaitHistory(t, p, []string{"history"}, "kept")
	require.Empty(t, reportedCauses(p, ext.HazardFailover))
	require.Empty(t, reportedCauses(p, ext.HazardLostBranch))

	p.kill()
	p = startServerProcess(t, data, "--listen", p.address)
	awaitCause(t, p, ext.HazardTwoNames)
	out, _ := command("doctor", "--server", p.address)
	require.Contains(t, out, "are one database under two names")
}

func TestDoctorNotesWhatCanLoseCommits(t *testing.T) {
	t.Parallel()
	_, dsn := testenv.OwnMariaDB(t, "--log-bin=binlog", "--sync-binlog=1")
	p := startServerProcess(t, t.TempDir())
	says := func(dsn string, texts ...string) {
		t.Helper()
		out, err := command("doctor", "--server", p.address, "--dsn", dsn)
		require.NoError(t, err, out)
		for _, text := range texts {
			require.Contains(t, out, text)
		}
	}
	says(dsn, "ok      durability")
	administer(t, "mysql", dsn, "GRANT ALL ON qiao_test.* TO app@'127.0.0.1' IDENTIFIED BY 'app'",
		"SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 2, GLOBAL rpl_semi_sync_master_enabled = ON")
	says("app:app"+dsn[strings.Index(dsn, "@"):],
		"sync_binlog is 0", "innodb_flush_log_at_trx_commit is 2", "silent for 10000 ms", "it is unknown whether commits wait")
	_, dsn = testenv.OwnPostgreSQL(t) // on a shared server, other tests' lock waits would fail the command
	says(dsn+"&synchronous_commit=off", "synchronous_commit is off")
}
