package sagalog_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// network lets a test delay a packet and close the connections to a database server.
type network struct {
	// delayWith selects the next packet to delay, by a text that it contains. The client sees its connection break.
	delayWith atomic.Pointer[string]
	// deliver receives a function that sends the delayed packet and waits for the server's response.
	deliver chan func()
	// onWrite is called before a packet is sent.
	onWrite atomic.Pointer[func(packet []byte)]

	mu    sync.Mutex
	conns []net.Conn
}

func (n *network) dial(ctx context.Context, kind, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, kind, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = append(n.conns, conn)
	return &delayingConn{Conn: conn, network: n}, nil
}

// closeAll closes all connections without notifying the clients, as a restart of the server does.
func (n *network) closeAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		_ = conn.Close()
	}
	n.conns = nil
}

type delayingConn struct {
	net.Conn
	network *network
	broken  atomic.Bool
}

var errBroken = errors.New("connection reset")

func (c *delayingConn) Write(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, errBroken
	}
	if f := c.network.onWrite.Load(); f != nil {
		(*f)(p)
	}
	text := c.network.delayWith.Load()
	if text == nil || !bytes.Contains(p, []byte(*text)) || !c.network.delayWith.CompareAndSwap(text, nil) {
		return c.Conn.Write(p)
	}
	c.broken.Store(true)
	packet := bytes.Clone(p)
	c.network.deliver <- func() {
		_ = c.Conn.SetDeadline(time.Time{})
		if _, err := c.Conn.Write(packet); err == nil {
			_, _ = c.Conn.Read(make([]byte, 1))
		}
		_ = c.Conn.Close()
	}
	return len(p), nil
}

func (c *delayingConn) Read(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, errBroken
	}
	return c.Conn.Read(p)
}

func (c *delayingConn) Close() error {
	if c.broken.Load() {
		return nil
	}
	return c.Conn.Close()
}

// onEachServer runs a test on each database server, with connections that pass through a test-controlled network.
func onEachServer(t *testing.T, test func(t *testing.T, db *sql.DB, n *network)) {
	for name, dsn := range map[string]func(testing.TB) string{"postgresql": testenv.PostgreSQL, "mysql": testenv.MySQL, "mariadb": testenv.MariaDB} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := &network{deliver: make(chan func(), 1)}
			db := openThrough(t, n, name, dsn(t))
			t.Cleanup(func() { _ = db.Close() })
			require.NoError(t, sagalog.CreateTables(t.Context(), db))
			test(t, db, n)
		})
	}
}

func openThrough(t *testing.T, n *network, name, dsn string) *sql.DB {
	if name == "postgresql" {
		cfg, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		cfg.DialFunc = n.dial
		cfg.TLSConfig = nil
		return stdlib.OpenDB(*cfg)
	}
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.DialFunc = n.dial
	cfg.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	return sql.OpenDB(connector)
}

func step(id string, i *machine.Instance) *machine.Row {
	return &machine.Row{ID: id, InstanceID: i.ID, Name: "A", Type: "ServiceTask", Started: began, Input: []any{}, Status: machine.Running}
}

// A single-statement write commits automatically whenever it reaches the server, even long after the client has given
// up its connection. A write that was delayed in this way must not overwrite the result of its retry.
func TestADelayedWriteCannotOvertakeItsRetry(t *testing.T) {
	onEachServer(t, func(t *testing.T, db *sql.DB, n *network) {
		s := joinAs(t, db, "a")
		i := instance("saga")
		row := step("r", i)
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i, Begun: []*machine.Row{row}}))
		end := func(result string) error {
			row.Status = machine.Succeeded
			row.Ended = began
			row.Output = result
			return s.Write(t.Context(), &machine.Batch{Guard: i, Done: []*machine.Row{row}})
		}
		result := func() any {
			log, err := s.Load(t.Context(), i.ID)
			require.NoError(t, err)
			return log.Rows[0].Output
		}

		n.delayWith.Store(new("the delayed result"))
		require.ErrorIs(t, end("the delayed result"), sagalog.ErrUnanswered)
		require.Nil(t, result())
		require.NoError(t, end("the later result"))
		(<-n.deliver)()
		assert.Equal(t, "the later result", result())
	})
}

func TestAStartAfterTheServerHasClosedTheConnections(t *testing.T) {
	onEachServer(t, func(t *testing.T, db *sql.DB, n *network) {
		db.SetMaxIdleConns(0)
		s := joinAs(t, db, "a")
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: instance("before")}))
		n.closeAll()
		time.Sleep(20 * time.Millisecond) // A real restart of the server takes at least this long.
		assert.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: instance("after")}))
	})
}

func TestHeartbeatsPassWritesThatWait(t *testing.T) {
	onEachServer(t, func(t *testing.T, db *sql.DB, _ *network) {
		db.SetMaxOpenConns(5) // With this limit, the store uses only one connection for writes.
		s := join(t, sagalog.Config{DB: db, Node: "a", Lease: 300 * time.Millisecond})
		locker, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer func() { _ = locker.Close() }()
		lock := "LOCK TABLES seata_state_machine_inst WRITE"
		unlock := "UNLOCK TABLES"
		if _, isMySQL := db.Driver().(*mysql.MySQLDriver); !isMySQL {
			lock = "BEGIN; LOCK TABLE seata_state_machine_inst"
			unlock = "ROLLBACK"
		}
		_, err = locker.ExecContext(t.Context(), lock)
		require.NoError(t, err)
		written := make(chan error, 1)
		go func() {
			written <- s.Write(t.Context(), &machine.Batch{Guard: instance("other"), Begun: []*machine.Row{step("r", instance("other"))}})
		}()

		renewals := map[int64]bool{}
		require.Eventually(t, func() bool {
			var until int64
			require.NoError(t, db.QueryRowContext(t.Context(), "SELECT alive_until FROM qiao_saga_node").Scan(&until))
			renewals[until] = true
			return len(renewals) > 5
		}, 20*time.Second, 10*time.Millisecond)
		assert.Empty(t, written)
		_, err = locker.ExecContext(t.Context(), unlock)
		require.NoError(t, err)
		assert.ErrorIs(t, <-written, sagalog.ErrTaken)
	})
}

// If the database rejects a value, no violated condition explains the failure. The writer must then find the faulty
// request by splitting the group, so that the other requests succeed.
func TestARefusedValueFailsOnlyItsOwnWrite(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) {
		s := joinAs(t, db, "a")
		var all sync.WaitGroup
		for n := range 100 {
			all.Go(func() {
				i := instance(fmt.Sprint("saga", n))
				if n%30 == 7 {
					i.Started = time.Time{} // The zero time is stored as NULL, which the column rejects.
					assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Insert: i}), sagalog.ErrValue)
					return
				}
				assert.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
			})
		}
		all.Wait()
		assert.Len(t, interrupted(t, s), 96)
	})
}

// The rows of a group are written by shared statements. Each row must still get its own values, whatever bytes the
// values contain.
func TestAGroupKeepsItsValuesApart(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, db *sql.DB) { writeAndReadMany(t, joinAs(t, db, "a")) })
}

func writeAndReadMany(t *testing.T, s *sagalog.SQL) {
	var all sync.WaitGroup
	for n := range 100 {
		all.Go(func() {
			i := instance(fmt.Sprintf(`saga %d ' " \ ? 桥`, n))
			rows := []*machine.Row{step("first", i), step("second", i)}
			end := func(r *machine.Row) []*machine.Row {
				r.Status = machine.Succeeded
				r.Ended = began.Add(time.Duration(n) * time.Second)
				r.Output = fmt.Sprint(i.ID, r.ID, "\x00 \u2028 𝄞")
				if n%2 == 0 {
					r.Failure = failure()
				}
				return []*machine.Row{r}
			}
			assert.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i, Begun: rows[:1]}))
			assert.NoError(t, s.Write(t.Context(), &machine.Batch{Guard: i, Done: end(rows[0]), Begun: rows[1:]}))
			assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: i, Begun: []*machine.Row{step("first", i)}}), sagalog.ErrExists)
			assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: i, Done: end(step("unknown", i))}), sagalog.ErrNotFound)
			i.Live = false
			i.Status = machine.Succeeded
			i.Ended = rows[0].Ended
			i.EndParams = map[string]any{"n": int64(n)}
			i.Failure = rows[0].Failure
			assert.NoError(t, s.Write(t.Context(), &machine.Batch{Finish: i, Done: end(rows[1])}))
			log, err := s.Load(t.Context(), i.ID)
			if assert.NoError(t, err) {
				assert.Equal(t, &machine.Log{Instance: i, Rows: rows}, log)
			}
		})
	}
	all.Wait()
	assert.Empty(t, interrupted(t, s))
}

func TestAWriteThatWasSentBeforeCloseHasAnUnknownOutcome(t *testing.T) {
	onEachServer(t, func(t *testing.T, db *sql.DB, n *network) {
		s := joinAs(t, db, "a")
		sent := make(chan struct{})
		closed := make(chan struct{})
		n.onWrite.Store(new(func(packet []byte) {
			if bytes.Contains(packet, []byte("the last signal")) {
				close(sent)
				<-closed
			}
		}))
		written := make(chan error, 1)
		go func() {
			written <- s.Write(t.Context(), &machine.Batch{Begun: []*machine.Row{step("the last signal", instance("saga"))}})
			close(closed)
		}()
		<-sent
		require.NoError(t, s.Close())
		assert.ErrorIs(t, <-written, sagalog.ErrUnanswered)
	})
}

// The faster statements assume Seata's keys and types, so they must not be used on tables that differ.
func TestTablesThatAnAdministratorHasChanged(t *testing.T) {
	for name, test := range map[string]struct {
		database, prefix string
		changes          []string
	}{
		"json columns": {"postgresql", "", []string{
			"ALTER TABLE seata_state_inst ALTER output_params TYPE json USING output_params::json",
			"ALTER TABLE seata_state_machine_inst ALTER start_params TYPE json USING start_params::json",
		}},
		"the key for partitions": {"mysql", "", []string{"ALTER TABLE seata_state_inst DROP PRIMARY KEY, ADD PRIMARY KEY (id, machine_inst_id, gmt_started)"}},
		"views": {"mariadb", "v_", []string{
			"CREATE VIEW v_state_inst AS SELECT * FROM seata_state_inst",
			"CREATE VIEW v_state_machine_inst AS SELECT * FROM seata_state_machine_inst",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := databases()[test.database](t)
			for _, change := range test.changes {
				execute(t, db, change)
			}
			writeAndReadMany(t, join(t, sagalog.Config{DB: db, TablePrefix: test.prefix}))
		})
	}
}

func TestConnectionSettingsOfPostgreSQL(t *testing.T) {
	t.Run("serializable", func(t *testing.T) {
		t.Parallel()
		writeAndReadMany(t, joinAs(t, open(t, "pgx", testenv.WithParameters(testenv.PostgreSQL(t), "default_transaction_isolation=serializable")), "a"))
	})
	t.Run("a pooler without prepared statements", func(t *testing.T) {
		t.Parallel()
		dsn := testenv.PgBouncer(t, testenv.PostgreSQL(t), "transaction")
		writeAndReadMany(t, joinAs(t, open(t, "pgx", testenv.WithParameters(dsn, "default_query_exec_mode=exec")), "a"))
	})
}

// The store must return its spare connections when the application needs them. The application can then use the whole
// pool, except for the one connection that the store always keeps.
func TestSpareConnectionsAreGivenBack(t *testing.T) {
	db := databases()["postgresql"](t)
	const pool = 16
	db.SetMaxOpenConns(pool)
	s := joinAs(t, db, "a")
	load, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for range 16 {
		writers.Go(func() {
			for load.Err() == nil {
				assert.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: instance(sagalog.NewID(time.Now()))}))
			}
		})
	}
	require.Eventually(t, func() bool { return db.Stats().InUse > 2 }, time.Minute, time.Millisecond)
	patience, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for range pool - 1 {
		conn, err := db.Conn(patience)
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
	}
}

// lockInstance begins a transaction that holds the lock of the instance "saga".
func lockInstance(t *testing.T, db *sql.DB) *sql.Tx {
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	var id string
	require.NoError(t, tx.QueryRow("SELECT id FROM seata_state_machine_inst WHERE id = 'saga' FOR UPDATE").Scan(&id))
	return tx
}

// awaitLockWait blocks until one of the store's statements is waiting for the lock of an instance.
func awaitLockWait(t *testing.T, db *sql.DB) {
	query := "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
	if _, isMySQL := db.Driver().(*mysql.MySQLDriver); isMySQL {
		query = "SELECT COUNT(*) FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id " +
			"WHERE trx_state = 'LOCK WAIT' AND p.db = DATABASE()"
	}
	require.Eventually(t, func() bool {
		var waiting int
		require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&waiting))
		return waiting > 0
	}, time.Minute, 150*time.Millisecond) // MySQL refreshes that table only after 100 ms without a reader
}

func TestAWriteSeesTheUndoRequestThatItHasWaitedFor(t *testing.T) {
	// Each case needs its own database, or awaitLockWait would find the previous case's wait in MySQL's cached table.
	for name, batchOf := range map[string]func(*machine.Instance) *machine.Batch{
		"step": func(i *machine.Instance) *machine.Batch {
			return &machine.Batch{Guard: i, Begun: []*machine.Row{step("r", i)}}
		},
		"end": func(i *machine.Instance) *machine.Batch { return &machine.Batch{Finish: i} },
	} {
		t.Run(name, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, db *sql.DB, _ *network) {
				s := joinAs(t, db, "a")
				i := instance("saga")
				require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
				b := batchOf(i)
				b.Unless = &machine.Notice{Kind: machine.UndoRequested, Instance: i.ID, Tag: "undo"}
				requester := lockInstance(t, db)
				written := make(chan error, 1)
				go func() { written <- s.Write(t.Context(), b) }()
				awaitLockWait(t, db)
				_, err := requester.Exec("INSERT INTO qiao_saga_owner VALUES ('saga#undo', '(undo)')")
				require.NoError(t, err)
				require.NoError(t, requester.Commit())
				assert.ErrorIs(t, <-written, sagalog.ErrUndoRequested)
			})
		})
	}
}

// A slow write makes the store try to open a spare connection for its heartbeat. The pool has no free connection, and
// the application is waiting for one. The store must keep its own connection, because it would not get it back.
func TestTheStoreKeepsItsConnectionInAFullPool(t *testing.T) {
	onEachServer(t, func(t *testing.T, db *sql.DB, n *network) {
		s := join(t, sagalog.Config{DB: db, Node: "a", Lease: 150 * time.Millisecond})
		require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: instance("first")}))
		db.SetMaxOpenConns(2)
		held, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer func() { _ = held.Close() }()
		waits := db.Stats().WaitCount
		application, stop := context.WithCancel(t.Context())
		var waiting sync.WaitGroup
		defer waiting.Wait()
		defer stop()
		const workers = 20
		for range workers {
			waiting.Go(func() {
				if conn, err := db.Conn(application); err == nil {
					<-application.Done()
					_ = conn.Close()
				}
			})
		}
		n.onWrite.Store(new(func(packet []byte) {
			if bytes.Contains(packet, []byte("slow")) {
				assert.Eventually(t, func() bool { return db.Stats().WaitCount > waits+workers }, time.Minute, time.Millisecond)
			}
		}))
		patience, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for _, id := range []string{"slow", "second", "third"} {
			require.NoError(t, s.Write(patience, &machine.Batch{Insert: instance(id)}))
		}
	})
}
