package counter_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
)

func (s *shop) explain(counters, statement string, args ...any) at.Explanation {
	s.Helper()
	cfg := s.cfg
	cfg.Counters = counters
	e, err := datasource.Explain(s.Context(), cfg, s.bind(statement), args...)
	require.NoError(s, err, statement)
	require.Empty(s, e.Refusal, statement)
	return e
}

func TestFollowingTheAdviceMakesADebit(t *testing.T) {
	const debitPlan = ", as a (debit|change of counters)$"
	onEachDatabase(t, func(s *shop) {
		s.create(columns + ", sold INT, weight DOUBLE PRECISION, place INT UNIQUE, odd INT CHECK (odd <> 5), low INT CHECK (low >= 0)")
		for _, c := range []struct {
			declared, set string
			args          []any
			advice        string
		}{
			{"", "n = n - ? WHERE id = 1 AND n >= ?", []any{2, 2}, "stock.n"},
			{"", "m = m + ?, updated_at = '2030-01-01'", []any{"-0.5"}, "stock.m"},
			{"", "low = low - 1, sold = sold + 1 WHERE sold < 9", nil, "stock.low, stock.sold up"},
			{"stock.n, stock.m up", "n = n - 1, m = m + 1, sold = sold + 1", nil, "stock.sold up"},
		} {
			statement := "UPDATE stock SET " + c.set
			e := s.explain(c.declared, statement, c.args...)
			assert.NotRegexp(s, debitPlan, e.Strategy, statement)
			assert.Equal(s, c.advice, e.Counters, statement)
			assert.Equal(s, ext.CounterCondition, e.CounterCondition)
			followed := s.explain(c.declared+","+e.Counters, statement, c.args...)
			assert.Regexp(s, debitPlan, followed.Strategy, statement)
			assert.Empty(s, followed.Counters, statement)
		}

		s.outside("CREATE VIEW shelf AS SELECT id, n FROM stock")
		hopeless := [][2]string{
			{"", "UPDATE stock SET n = 5"},
			{"", "UPDATE stock SET n = n - 0"},
			{"", "UPDATE stock SET n = n - 1, note = 'x'"},
			{"", "UPDATE stock SET sold = sold + 1 WHERE sold = 7"},
			{"", "UPDATE stock SET weight = weight - 1"},
			{"", "UPDATE stock SET place = place + 1"},
			{"", "UPDATE stock SET odd = odd - 1"},
			{"stock.n", "UPDATE stock SET n = n + 1"},
		}
		if s.cfg.Dialect != datasource.SQLite { // SQLite's views are read-only
			hopeless = append(hopeless, [2]string{"", "UPDATE shelf SET n = n - 1"})
		}
		for _, c := range hopeless {
			e := s.explain(c[0], c[1])
			assert.Empty(s, e.Counters+e.CounterCondition, c[1])
		}
	})
}

// waitOnce makes one order wait for a row lock. A first order executes statement, and so holds the row. A second order
// is passed to run. Once the second order waits, the first commits, and run must then succeed.
func (s *shop) waitOnce(api *operator.Client, statement string, run func(order) error) {
	holder := s.begin().exec(statement)
	waiter := s.begin()
	done := make(chan error, 1)
	go func() { done <- run(waiter) }()
	require.Eventually(s, func() bool {
		waits, err := api.Waits(s.Context())
		return err == nil && slices.ContainsFunc(waits.Items, func(w operator.Wait) bool { return w.XID == waiter.tx.XID() })
	}, time.Minute, time.Millisecond)
	holder.commit()
	require.NoError(s, <-done)
	waiter.commit()
}

func (s *shop) hotRow(api *operator.Client, table, key string) operator.HotRow {
	o, err := api.Overview(s.Context())
	require.NoError(s, err)
	i := slices.IndexFunc(o.HotRows, func(r operator.HotRow) bool { return r.Table == table && r.Key == key })
	require.NotEqual(s, -1, i, "%v", o.HotRows)
	return o.HotRows[i]
}

func TestAHotRowNamesItsCounter(t *testing.T) {
	for name, c := range map[string]struct {
		driver string
		dsn    func(testing.TB) string
	}{"MariaDB": {"mysql", testenv.MariaDB}, "PostgreSQL": {"pgx", testenv.PostgreSQL}} {
		t.Run(name, func(t *testing.T) { testHotRowAdvice(newShop(t, c.driver, c.dsn(t))) })
	}
}

func testHotRowAdvice(s *shop) {
	s.outside("INSERT INTO stock (id, n, m) VALUES (2, 10, 10), (3, 10, 10), (4, 10, 10)",
		"CREATE TABLE ticket (id INT PRIMARY KEY, n INT CHECK (n <> -1))", "INSERT INTO ticket VALUES (1, 0)")
	s.cfg.Counters = ""
	s.open(s.client.RM())
	api := &operator.Client{Server: s.address}
	const ticket = "UPDATE ticket SET n = n + 1 WHERE id = 1"
	drawTickets := func() {
		for range 12 {
			s.waitOnce(api, ticket, func(o order) error { return o.tryTx(ticket) })
		}
	}
	drawTickets()

	const sell = "UPDATE stock SET n = n - 1, m = m + 1 WHERE id = "
	for key, run := range map[string]func(order) error{
		"1": func(o order) error {
			_, err := s.db.ExecContext(o.ctx, sell+"1")
			return err
		},
		"2": func(o order) error { return o.tryTx(sell + "2") },
		"3": func(o order) error { return o.tryTx("UPDATE stock SET note = 'x' WHERE id = 4", sell+"3") },
	} {
		var row operator.HotRow
		for end := time.Now().Add(time.Minute); row.Counters == "" && time.Now().Before(end); {
			s.waitOnce(api, sell+key, run)
			row = s.hotRow(api, "stock", key)
		}
		require.Equal(s, "stock.n, stock.m up", row.Counters, "row %s", key)
		require.Equal(s, ext.CounterCondition, row.CounterCondition)
	}

	drawTickets()
	assert.Empty(s, s.hotRow(api, "ticket", "1").Counters, "its CHECK is no bound")

	s.declare(s.hotRow(api, "stock", "1").Counters)
	first := s.begin().exec(sell + "1")
	second := s.begin().exec(sell + "1")
	first.rollback()
	second.commit()
}
