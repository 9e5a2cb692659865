package dubbo_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiao "github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// patientStock is a service whose statements would wait for row locks for longer than a test lasts.
type patientStock struct {
	t *testing.T
	*qiao.Client
	db *sql.DB
}

func newPatientStock(t *testing.T) *patientStock {
	return newPatientStockWith(t, datasource.Config{})
}

func newPatientStockWith(t *testing.T, cfg datasource.Config) *patientStock {
	c, err := qiao.Open(t.Context(), qiao.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "stock"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.SQLite))
	for _, statement := range stockDDL() {
		_, err := plain.Exec(statement)
		require.NoError(t, err)
	}
	cfg.Driver = "sqlite"
	cfg.DSN = dsn
	cfg.LockWait = time.Hour
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return &patientStock{t, c, db}
}

func (s *patientStock) take(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = 'hat'")
	return err
}

func (s *patientStock) left() (n int) {
	require.NoError(s.t, s.db.QueryRow("SELECT n FROM stock").Scan(&n))
	return n
}

func (s *patientStock) begin() (context.Context, *tm.Tx) {
	tx, err := s.TM().Begin(s.t.Context(), tm.Options{Timeout: time.Hour})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return xid.NewContext(s.t.Context(), tx.XID()), tx
}

// hold takes one item in a transaction that stays open.
func (s *patientStock) hold() *tm.Tx {
	ctx, tx := s.begin()
	require.NoError(s.t, s.take(ctx))
	return tx
}

type handlerInvoker struct {
	base.Invoker
	handle carrytest.Func
	err    error
}

func (h *handlerInvoker) Invoke(ctx context.Context, _ base.Invocation) result.Result {
	h.err = h.handle(ctx)
	return &result.RPCResult{Err: h.err}
}

var errStillWaiting = errors.New("the handler kept waiting long after the time-out")

// provide passes a request through the provider's filter, and returns the handler's error.
func provide(ctx context.Context, t *testing.T, protocol string, attachments map[string]any, handle carrytest.Func) error {
	url, err := common.NewURL(protocol + "://127.0.0.1:1/stock")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(callTimeout/3, cancel)
	next := &handlerInvoker{Invoker: base.NewBaseInvoker(url), handle: handle}
	provider, _ := extension.GetFilter(dubbo.ProviderFilter)
	provider.Invoke(ctx, next, invocation.NewRPCInvocation("Take", nil, attachments))
	if !watchdog.Stop() {
		return errStillWaiting
	}
	return next.err
}

// assertConflict makes a request that must end with a lock conflict. A busy machine can delay the handler beyond the
// consumer's timeout, which gives a different error. So the request is retried up to twice.
func assertConflict(t *testing.T, name string, request func() error) {
	t.Helper()
	err := request()
	for i := 0; i < 2 && !errors.Is(err, tm.ErrLockConflict); i++ {
		t.Logf("%s: %v; trying again", name, err)
		err = request()
	}
	assert.ErrorIs(t, err, tm.ErrLockConflict, name)
}

// withDeadline is a context that reports a deadline, but does not end at that deadline. So only the filter can end a
// wait.
type withDeadline struct {
	context.Context
	at time.Time
}

func (c withDeadline) Deadline() (time.Time, bool) { return c.at, true }

// awaitTimeout returns once the consumer's timeout of 1 ms has passed.
func awaitTimeout() { time.Sleep(2 * time.Millisecond) } // there is no event to wait for

// The consumer times out, falls back and commits. Its abandoned attempt must not write when the row becomes free.
func TestAnAbandonedAttemptLeavesTheQueue(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		s := newPatientStock(t)
		holder := s.hold()
		attempts := make(chan error, 1)
		remote := p.dial(t, p.serve(t, &Runner{func(ctx context.Context) error {
			err := s.take(ctx)
			attempts <- err
			return err
		}}, nil))
		ctx, buyer := s.begin()
		ctx, cancel := context.WithTimeout(ctx, time.Second) // needed for triple, which ignores WithCallRequestTimeout
		defer cancel()
		var reply string
		require.Error(t, remote.conn.CallUnary(ctx, []any{"word"}, &reply, "Run", client.WithCallRequestTimeout(time.Second)))
		require.NoError(t, holder.Commit(t.Context()))
		assert.Error(t, <-attempts)
		require.NoError(t, buyer.Commit(t.Context()))
		assert.Equal(t, 9, s.left())
	})
}

func TestLockWaitsEndBeforeTheConsumersTimeout(t *testing.T) {
	for reads, cfg := range map[string]datasource.Config{"default reads": {}, "LockReads": {Isolation: datasource.LockReads}} {
		s := newPatientStockWith(t, cfg)
		s.hold()
		statements := map[string]carrytest.Func{
			"autocommit": s.take,
			"a local transaction": func(ctx context.Context) error {
				tx, err := s.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				if _, err := tx.Exec("UPDATE stock SET n = n - 1 WHERE item = 'hat'"); err != nil {
					return err
				}
				return tx.Commit()
			},
			"a condition that misses the held row": func(ctx context.Context) error {
				_, err := s.db.ExecContext(ctx, "UPDATE stock SET n = n - 10 WHERE item = 'hat' AND n >= 10")
				return err
			},
		}
		query := func(ctx context.Context) error {
			return s.db.QueryRowContext(ctx, "SELECT n FROM stock WHERE item = 'hat'").Scan(new(int))
		}
		if cfg.Isolation == datasource.LockReads {
			statements["a query"] = query
		} else { // It gets the committed value when its wait ends.
			_, reader := s.begin()
			assert.NoError(t, provide(t.Context(), t, "dubbo", map[string]any{xid.Key: reader.XID(), "timeout": "1000"}, query))
		}
		for name, statement := range statements {
			assertConflict(t, name+", "+reads, func() error {
				_, buyer := s.begin()
				return provide(t.Context(), t, "dubbo", map[string]any{xid.Key: buyer.XID(), "timeout": "1000"}, statement)
			})
		}
		assertConflict(t, "over Triple", func() error {
			_, buyer := s.begin()
			return provide(withDeadline{t.Context(), time.Now().Add(time.Second)}, t, "tri", map[string]any{xid.Key: buyer.XID()}, s.take)
		})
	}
}

func TestAnAttemptDoesNotBeginToWriteAfterTheTimeout(t *testing.T) {
	s := newPatientStock(t)
	attempt := func(more map[string]any, before carrytest.Func) error {
		_, buyer := s.begin()
		more[xid.Key] = buyer.XID()
		more["timeout"] = "1"
		if parameters, ok := more[carry.KeyCall].(string); ok {
			more[carry.KeyCall] = buyer.XID() + parameters + ";to=stock%2Ftake"
		}
		err := provide(t.Context(), t, "dubbo", more, func(ctx context.Context) error {
			require.NoError(t, before(ctx))
			awaitTimeout()
			return s.take(ctx)
		})
		require.NoError(t, buyer.Commit(t.Context()))
		return err
	}
	nothing := func(context.Context) error { return nil }
	require.ErrorIs(t, attempt(map[string]any{}, nothing), dubbo.ErrCallerTimedOut)
	assert.Equal(t, 10, s.left())

	assert.NoError(t, attempt(map[string]any{"async": "true"}, nothing), "a one-way call")
	assert.NoError(t, attempt(map[string]any{}, func(ctx context.Context) error {
		inflight.ScopeOf(ctx).Registered()
		return nil
	}), "after a branch")
	assert.NoError(t, attempt(map[string]any{}, func(ctx context.Context) error {
		_, call := carry.Send(ctx, "points/add", nil)
		call.ExpectNoReceipt()
		return call.Done(nil)
	}), "after a call")
	assert.NoError(t, attempt(map[string]any{carry.KeyCall: ";timeout=86400000"}, nothing), "a one-way call of the starter")
	assert.NoError(t, attempt(map[string]any{carry.KeyCall: ";checked=1"}, nothing), "a checked transaction refuses the orphan itself")
	assert.Equal(t, 5, s.left())
}

func TestAProviderThatBeginsTheTransaction(t *testing.T) {
	purchase := func(s *patientStock) carrytest.Func {
		return func(ctx context.Context) error { return s.TM().Run(ctx, tm.Options{Retries: 1000}, s.take) }
	}
	// outwaits frees the row only after the consumer has timed out.
	outwaits := func(t *testing.T, s *patientStock, timeout string, handle carrytest.Func) {
		holder := s.hold()
		committed := make(chan error, 1)
		time.AfterFunc(300*time.Millisecond, func() { committed <- holder.Commit(t.Context()) })
		err := provide(t.Context(), t, "dubbo", map[string]any{"timeout": timeout}, handle)
		require.NoError(t, errors.Join(err, <-committed))
		assert.Equal(t, 8, s.left())
	}
	t.Run("fails in time", func(t *testing.T) {
		s := newPatientStock(t)
		s.hold()
		assertConflict(t, "with retries", func() error {
			return provide(t.Context(), t, "dubbo", map[string]any{"timeout": "2000"}, purchase(s))
		})
	})
	t.Run("a long job goes on after the time-out", func(t *testing.T) {
		s := newPatientStock(t)
		outwaits(t, s, "1", func(ctx context.Context) error {
			awaitTimeout()
			return s.TM().Run(ctx, tm.Options{}, s.take)
		})
	})
}
