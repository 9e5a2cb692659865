//go:build unix

package sagacost

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/qiao-tx/qiao/internal/testing/slowdb"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

var stepNames = []string{"reserve", "charge", "ship"}

// order is the input of a saga.
type order struct {
	ID int64
	// Caller is the index of the goroutine that places the order.
	Caller int
}

func (o order) businessKey() string { return fmt.Sprint("order-", o.ID) }

// placeFunc runs the saga of one order to its end.
type placeFunc func(context.Context, order) error

// shop runs the steps of orders. Each caller has its own connection and its own row to update, so callers compete
// only for the log.
type shop struct {
	*database
	callers     []stepConnection
	lastOrderID atomic.Int64
}

// stepConnection is one caller's connection, with the prepared statements of a step.
type stepConnection struct {
	conn                    *sql.Conn
	insertStep, updateTotal *sql.Stmt
}

func openShop(d *database, callers int) *shop {
	d.exec("CREATE TABLE order_steps (order_id BIGINT, step VARCHAR(16), PRIMARY KEY (order_id, step))")
	d.exec("CREATE TABLE totals (caller INT PRIMARY KEY, steps INT NOT NULL)")
	s := &shop{database: d}
	for caller := range callers {
		d.exec("INSERT INTO totals VALUES (?, 0)", caller)
		conn := d.reserveConnection(d.steps)
		s.callers = append(s.callers, stepConnection{
			conn:        conn,
			insertStep:  d.prepare(conn, "INSERT INTO order_steps VALUES (?, ?)"),
			updateTotal: d.prepare(conn, "UPDATE totals SET steps = steps + 1 WHERE caller = ?"),
		})
	}
	return s
}

// runStep runs a local transaction of four statements, each of which takes one round trip: BEGIN, INSERT, UPDATE and
// COMMIT. It does not use sql.Tx, which would prepare the connection's statements again.
func (s *shop) runStep(ctx context.Context, o order, name string) (err error) {
	c := s.callers[o.Caller]
	if _, err := c.conn.ExecContext(ctx, "BEGIN"); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_, _ = c.conn.ExecContext(context.WithoutCancel(ctx), "ROLLBACK")
		}
	}()
	if _, err := c.insertStep.ExecContext(ctx, o.ID, name); err != nil {
		return err
	}
	if _, err := c.updateTotal.ExecContext(ctx, o.Caller); err != nil {
		return err
	}
	_, err = c.conn.ExecContext(ctx, "COMMIT")
	return err
}

// minimalSaga returns the baseline: a saga that inserts one log row when it starts, and updates the row after each
// step. These four statements are prepared and run in autocommit mode. Each caller has its own connection to the log.
func (s *shop) minimalSaga() placeFunc {
	s.exec(`CREATE TABLE minimal_log (
		id BIGINT PRIMARY KEY, business_key VARCHAR(48) NOT NULL UNIQUE, input TEXT NOT NULL, steps_done INT NOT NULL)`)
	var inserts, updates []*sql.Stmt
	for range s.callers {
		conn := s.reserveConnection(s.log)
		inserts = append(inserts, s.prepare(conn, "INSERT INTO minimal_log VALUES (?, ?, ?, 0)"))
		updates = append(updates, s.prepare(conn, "UPDATE minimal_log SET steps_done = ? WHERE id = ?"))
	}
	return func(ctx context.Context, o order) error {
		if _, err := inserts[o.Caller].ExecContext(ctx, o.ID, o.businessKey(), fmt.Sprintf("%+v", o)); err != nil {
			return err
		}
		for i, name := range stepNames {
			if err := s.runStep(ctx, o, name); err != nil {
				return err
			}
			if _, err := updates[o.Caller].ExecContext(ctx, i+1, o.ID); err != nil {
				return err
			}
		}
		return nil
	}
}

// qiaoSaga returns the same order as a saga in code, with a business key.
func (s *shop) qiaoSaga() placeFunc {
	flow := saga.Code("order", "1", func(c *saga.Context, o order) (int64, error) {
		for _, name := range stepNames {
			do := func(ctx context.Context) (int64, error) { return o.ID, s.runStep(ctx, o, name) }
			if _, err := saga.Step(c, name, do, undoNothing); err != nil {
				return 0, err
			}
		}
		return o.ID, nil
	})
	engine := s.openEngine(flow)
	return func(ctx context.Context, o order) error {
		_, err := flow.Run(ctx, engine, o, saga.StartOptions{BusinessKey: o.businessKey()})
		return err
	}
}

// undoNothing makes a step compensable, as the steps of a real order are. No step fails here, so it is never called.
func undoNothing(context.Context, int64) error { return nil }

// openEngine creates the log's tables and opens an engine without a coordinator.
func (d *database) openEngine(flow saga.Registrable) *saga.Engine {
	t, ctx := d.t, d.t.Context()
	require.NoError(t, sagalog.CreateTables(ctx, d.admin))
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: d.log})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	engine, err := saga.Open(ctx, saga.Config{Store: store})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		require.NoError(t, engine.Close(ctx))
	})
	require.NoError(t, engine.Register(ctx, flow))
	_, err = engine.Recover(ctx)
	require.NoError(t, err)
	return engine
}

// measurement is the result of placeOrders.
type measurement struct {
	sagas int
	rate  float64 // sagas per second
	log   slowdb.Traffic
}

func (m measurement) roundTripsPerSaga() float64 { return float64(m.log.Total) / float64(m.sagas) }
func (m measurement) busiestPerSaga() float64    { return float64(m.log.Busiest) / float64(m.sagas) }

// placeOrders has every caller place one order after another, until it has placed at least minOrders and at least
// minDuration has passed. It fails the test if a saga fails.
//
// Every saga runs to its end, so the round trips belong to whole sagas. The callers therefore stop at different times,
// and the rate is the sum of their individual rates.
func (s *shop) placeOrders(place placeFunc, minOrders int, minDuration time.Duration) measurement {
	s.t.Helper()
	placed := make([]int, len(s.callers))
	elapsed := make([]time.Duration, len(s.callers))
	var m measurement
	m.log = s.logRelay.Count(func() {
		group, ctx := errgroup.WithContext(s.t.Context())
		began := time.Now()
		for caller := range s.callers {
			group.Go(func() error {
				for placed[caller] < minOrders || elapsed[caller] < minDuration {
					if err := place(ctx, order{ID: s.lastOrderID.Add(1), Caller: caller}); err != nil {
						return err
					}
					placed[caller]++
					elapsed[caller] = time.Since(began)
				}
				return nil
			})
		}
		require.NoError(s.t, group.Wait())
	})
	for caller, n := range placed {
		m.sagas += n
		m.rate += float64(n) / elapsed[caller].Seconds()
	}
	return m
}

// checkSteps checks that every step of every order was committed exactly once.
func (s *shop) checkSteps() {
	s.t.Helper()
	steps := int(s.lastOrderID.Load()) * len(stepNames)
	s.requireCount(steps, "SELECT COUNT(*) FROM order_steps")
	s.requireCount(steps, "SELECT SUM(steps) FROM totals")
}

// checkMinimalSagas checks the steps, and that the minimal log shows every order as complete.
func (s *shop) checkMinimalSagas() {
	s.t.Helper()
	s.checkSteps()
	s.requireCount(int(s.lastOrderID.Load()), fmt.Sprint("SELECT COUNT(*) FROM minimal_log WHERE steps_done = ", len(stepNames)))
}

// checkQiaoSagas checks the steps, and that Qiao's log shows every saga and every step as succeeded.
func (s *shop) checkQiaoSagas() {
	s.t.Helper()
	s.checkSteps()
	orders := int(s.lastOrderID.Load())
	s.requireCount(orders, "SELECT COUNT(*) FROM seata_state_machine_inst WHERE status = 'SU' AND NOT is_running")
	s.requireCount(orders*len(stepNames), "SELECT COUNT(*) FROM seata_state_inst WHERE status = 'SU'")
}
