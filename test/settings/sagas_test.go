package settings

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

type flow = saga.Flow[string, string]

type replica struct {
	*saga.Engine
	store  *sagalog.SQL
	logged syncbuf.Buffer
}

// startReplica starts an engine as the manual does.
func (d *database) startReplica(t *testing.T, node string, flows ...saga.Registrable) *replica {
	ctx := withPatience(t)
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: d.open(t), Node: node})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, store.Close()) })
	r := &replica{store: store}
	r.Engine, err = saga.Open(ctx, saga.Config{Store: store, Logger: slog.New(slog.NewTextHandler(&r.logged, nil))})
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.Close(ctx) })
	require.NoError(t, r.Register(ctx, flows...))
	_, err = r.Recover(ctx)
	require.NoError(t, err)
	return r
}

// threeSteps returns a flow whose result is its input. The input "decline" fails after the last step.
func threeSteps(step func(context.Context) (int, error)) *flow {
	return saga.Code("order", "1", func(c *saga.Context, in string) (string, error) {
		for _, name := range []string{"reserve", "charge", "ship"} {
			if _, err := saga.Step(c, name, step, func(context.Context, int) error { return nil }); err != nil {
				return "", err
			}
		}
		if in == "decline" {
			return "", errDeclined
		}
		return in, nil
	})
}

func doNothing(context.Context) (int, error) { return 0, nil }

// placeOrders runs three sagas for each caller, of which one is undone.
func (r *replica) placeOrders(t *testing.T, order *flow, callers int) {
	ctx := withPatience(t)
	together(t, callers, func(caller int) error {
		for i := range 3 {
			_, err := order.Run(ctx, r.Engine, []string{"lamp", "desk", "decline"}[(caller+i)%3], saga.StartOptions{})
			if err != nil && !strings.HasSuffix(err.Error(), "declined; it was undone") {
				return err
			}
		}
		return nil
	})
}

func (d *database) runSagas(t *testing.T) {
	order := threeSteps(func(ctx context.Context) (int, error) {
		call, _ := saga.FromContext(ctx)
		if d.count(fmt.Sprintf("seata_state_inst WHERE machine_inst_id = '%s' AND name = '%s'", call.Instance, call.State)) != 1 {
			return 0, errors.New("the step was called before its row had committed")
		}
		return 0, nil
	})
	r := d.startReplica(t, "orders", order)
	r.placeOrders(t, order, 2*callers)
	for _, filter := range []saga.Filter{{Name: "order"}, {UnreadSignals: true}} {
		for _, err := range r.List(t.Context(), filter) {
			require.NoError(t, err)
		}
	}
	deleted, err := r.store.Purge(withPatience(t), time.Now().Add(time.Hour))
	require.NoError(t, err)
	assert.Equal(t, 2*callers*3, deleted)
	assert.Empty(t, r.logged.String())
}

func awaitPayment(name string) *flow {
	return saga.Code(name, "1", func(c *saga.Context, _ string) (string, error) {
		payment, err := saga.Await[string](c, "paid", 0)
		return name + " " + payment, err
	})
}

// takeOverSagas moves waiting sagas to another replica. One belongs to a dead node, and the rest are released.
func (d *database) takeOverSagas(t *testing.T) {
	ctx := withPatience(t)
	order := awaitPayment("sale")
	old := d.startReplica(t, "old", order)
	ids := make([]string, 2*callers)
	for i := range ids {
		started, err := order.StartOnce(ctx, old.Engine, fmt.Sprint(i), "")
		require.NoError(t, err)
		ids[i] = started.ID
	}
	require.NoError(t, old.Close(ctx))
	d.exec("INSERT INTO qiao_saga_node VALUES ('dead', 1, 1)", "UPDATE qiao_saga_owner SET node = 'dead' WHERE machine_inst_id = '"+ids[0]+"'")
	backlog, err := old.store.Backlog(ctx)
	require.NoError(t, err)
	assert.Positive(t, backlog.Unowned)

	// A takeover waits for half of the adopting node's lease.
	adopter, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: d.open(t), Node: "new", Lease: 200 * time.Millisecond})
	require.NoError(t, err)
	adopted, err := adopter.Adopt(ctx)
	require.NoError(t, errors.Join(err, adopter.Close()))
	assert.Len(t, adopted, len(ids))

	r := d.startReplica(t, "new", order)
	together(t, len(ids), func(i int) error {
		if err := r.SignalByKey(ctx, fmt.Sprint(i), "paid", "cash", saga.SignalOptions{}); err != nil {
			return err
		}
		_, err := order.Wait(ctx, r.Engine, ids[i])
		return err
	})
}

func TestAReplicaTakesLittleOfTheServersMemory(t *testing.T) {
	onEachServer(t, mariaDB, func(t *testing.T, s server) {
		s.newDatabase(t).checkPeakMemory(t, "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'MEMORY_USED'")
	})
	t.Run(mySQL, func(t *testing.T) {
		d := server{mySQL, "mysql", testenv.InstrumentedMySQL}.newDatabase(t)
		// Like MariaDB's figure, this leaves out the storage engine.
		d.checkPeakMemory(t, "SELECT SUM(current_number_of_bytes_used) FROM performance_schema.memory_summary_global_by_event_name "+
			"WHERE event_name LIKE 'memory/sql/%'")
	})
}

// checkPeakMemory runs up to 512 concurrent sagas, and limits the growth of the bytes that the query returns.
func (d *database) checkPeakMemory(t *testing.T, query string) {
	const limit = 20 << 20
	used := func() (bytes int) {
		assert.NoError(t, d.admin.QueryRow(query).Scan(&bytes))
		return bytes
	}
	before := used()
	order := threeSteps(doNothing)
	r := d.startReplica(t, "orders", order)
	sampling, stop := context.WithCancel(t.Context())
	defer stop()
	peak := make(chan int, 1)
	go func() {
		highest := 0
		for ticks := time.Tick(2 * time.Millisecond); sampling.Err() == nil; <-ticks {
			highest = max(highest, used()-before)
		}
		peak <- highest
	}()
	for _, callers := range []int{8, 32, 512} {
		r.placeOrders(t, order, callers)
	}
	stop()
	growth := <-peak
	t.Logf("peak: %.1f MB", float64(growth)/(1<<20))
	assert.Positive(t, growth)
	assert.LessOrEqual(t, growth, limit)
}

func TestAStartOutwaitsATableLockDespiteAStatementTimeout(t *testing.T) {
	onEachServer(t, postgreSQL, func(t *testing.T, s server) {
		d := s.newDatabase(t)
		set("statement_timeout", "2000")(d)
		order := threeSteps(doNothing)
		r := d.startReplica(t, "orders", order)
		holder, err := d.admin.Conn(t.Context())
		require.NoError(t, err)
		defer holder.Close()
		_, err = holder.ExecContext(t.Context(), "BEGIN; LOCK TABLE seata_state_machine_inst IN SHARE MODE") // as CREATE INDEX does
		require.NoError(t, err)
		together(t, 2, func(caller int) (err error) {
			if caller == 0 {
				_, err = holder.ExecContext(t.Context(), "SELECT pg_sleep(3.5); COMMIT")
			} else {
				_, err = order.Run(withPatience(t), r.Engine, "lamp", saga.StartOptions{})
			}
			return err
		})
	})
}

func TestChainedCommitsOnAPoolThatTheApplicationShares(t *testing.T) {
	onEachServer(t, innoDB, func(t *testing.T, s server) {
		ctx := withPatience(t)
		d := s.newDatabase(t)
		set("completion_type", "1")(d)
		db := d.open(t)
		store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "orders"})
		require.NoError(t, err)
		defer store.Close()
		now := time.Now().UTC().Truncate(time.Millisecond)
		i := &machine.Instance{ID: "order", Started: now, Updated: now, Status: machine.Running, Live: true}
		require.NoError(t, store.Write(ctx, &machine.Batch{Insert: i}))

		_, err = store.Load(ctx, i.ID)
		require.NoError(t, err)
		_, err = db.ExecContext(ctx, "INSERT INTO effect VALUES ('own', 1)")
		require.NoError(t, err)
		assert.Equal(t, 1, d.count("effect"), "the log's query has left the connection in a transaction")

		// Make the log replace its connection with one on which the application has committed.
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		var own int
		var others string
		require.NoError(t, errors.Join(tx.QueryRow("SELECT CONNECTION_ID()").Scan(&own), tx.Commit()))
		const query = "SELECT GROUP_CONCAT(id) FROM information_schema.processlist WHERE db = DATABASE() AND id NOT IN (CONNECTION_ID(), ?)"
		require.NoError(t, d.admin.QueryRow(query, own).Scan(&others))
		for id := range strings.SplitSeq(others, ",") {
			_, _ = d.admin.Exec("KILL " + id) // It may have just closed.
		}
		step := &machine.Row{ID: "1", InstanceID: i.ID, Name: "charge", Type: "Step", Started: now, Status: machine.Running}
		require.Eventually(t, func() bool { return store.Write(ctx, &machine.Batch{Guard: i, Begun: []*machine.Row{step}}) == nil }, patience, time.Millisecond)
		assert.Equal(t, 1, d.count("seata_state_inst"), "the step's row has not committed")
	})
}

func TestRecoverOnlyWarnsIfItCannotSearchForOrphans(t *testing.T) {
	onEachServer(t, mariaDB, func(t *testing.T, s server) {
		d := s.newDatabase(t)
		d.exec("INSERT INTO seata_state_machine_inst (id, machine_id, tenant_id, gmt_started, gmt_updated, status, is_running) "+
			"SELECT seq, 'm', 't', NOW(), NOW(), 'SU', 0 FROM seq_1_to_50000", "ANALYZE TABLE seata_state_machine_inst")
		set("max_join_size", "2000")(d)
		r := d.startReplica(t, "orders", threeSteps(doNothing))
		require.Eventually(t, func() bool { return strings.Contains(r.logged.String(), "1104") }, patience, 10*time.Millisecond)
	})
}

// sellEach pays for a saga with each of similarKeys, and checks that each gets its own payment.
func (r *replica) sellEach(t *testing.T, order *flow) {
	ctx := withPatience(t)
	for _, key := range similarKeys {
		require.NoError(t, r.SignalByKey(ctx, key, "paid", key, saga.SignalOptions{Key: key}))
		started, err := order.StartOnce(ctx, r.Engine, key, "")
		require.NoError(t, err)
		result, err := started.Wait(ctx)
		require.NoError(t, err)
		assert.Equal(t, "sale "+key, result)
	}
}

func TestSimilarBusinessKeysAreDifferentSagas(t *testing.T) {
	onEachServer(t, anyServer, func(t *testing.T, s server) {
		order := awaitPayment("sale")
		r := s.newDatabase(t).startReplica(t, "orders", awaitPayment("Sale"), order)
		r.sellEach(t, order)
		found, err := r.ByBusinessKey(t.Context(), similarKeys[0])
		require.NoError(t, err)
		assert.Equal(t, "sale@1", found.Machine)
	})
}

func TestAnOlderTableRefusesSimilarKeysUntilItIsMigrated(t *testing.T) {
	manual, err := os.ReadFile("../../docs/saga.md")
	require.NoError(t, err)
	onEachServer(t, innoDB, func(t *testing.T, s server) {
		ctx := withPatience(t)
		d := s.newDatabase(t)
		d.exec("ALTER TABLE seata_state_machine_inst CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci")
		order := awaitPayment("sale")
		r := d.startReplica(t, "orders", order)
		_, err := order.StartOnce(ctx, r.Engine, similarKeys[0], "")
		require.NoError(t, err)
		for _, key := range similarKeys[1:] {
			_, err := order.StartOnce(ctx, r.Engine, key, "")
			assert.ErrorContains(t, err, "collation")
			assert.NotErrorIs(t, err, sagalog.ErrExists)
			assert.ErrorContains(t, r.SignalByKey(ctx, key, "paid", key, saga.SignalOptions{}), "collation")
			_, err = r.ByBusinessKey(ctx, key)
			assert.ErrorIs(t, err, sagalog.ErrNotFound)
			for found := range r.List(ctx, saga.Filter{BusinessKey: key}) {
				t.Errorf("the key %q finds %v", key, found)
			}
		}

		d.exec(string(regexp.MustCompile(`-- ` + s.name + `.*\nALTER TABLE seata_state_machine_inst[^;]*`).Find(manual)))
		r.sellEach(t, order)
	})
}

func TestARepeatedStartNeedsNoFreeConnection(t *testing.T) {
	onEachServer(t, anyServer, func(t *testing.T, s server) {
		db := s.newDatabase(t).open(t)
		db.SetMaxOpenConns(2)
		ctx := withPatience(t)
		store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "orders"})
		require.NoError(t, err)
		defer store.Close()
		held, err := db.Conn(ctx)
		require.NoError(t, err)
		defer held.Close()
		now := time.Now().UTC().Truncate(time.Millisecond)
		for id, want := range []error{nil, sagalog.ErrExists} {
			i := &machine.Instance{ID: fmt.Sprint(id), Tenant: "t", BusinessKey: "order", Started: now, Updated: now, Status: machine.Running, Live: true}
			assert.ErrorIs(t, store.Write(ctx, &machine.Batch{Insert: i}), want)
		}
	})
}
