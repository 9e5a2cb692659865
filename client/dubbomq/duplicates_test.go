package dubbomq

import (
	"context"
	"database/sql"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiao "github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

// sellFunc returns a function that adds a row to the table sold, in the given transaction mode.
func sellFunc(t *testing.T, c *qiao.Client, mode, dsn string, plain *sql.DB) func(context.Context) error {
	db := plain
	sell := func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO sold (n) VALUES (1)")
		return err
	}
	cfg := datasource.Config{Driver: "mysql", DSN: dsn}
	switch mode {
	case "TCC":
		nothing := func(context.Context, struct{}) error { return nil }
		action := must(tcc.Register(t.Context(), c.RM(), tcc.Action[struct{}]{
			Name: "sell", Try: nothing, Cancel: nothing, Confirm: func(ctx context.Context, _ struct{}) error { return sell(ctx) },
		}))
		return func(ctx context.Context) error { return action.Try(ctx, struct{}{}) }
	case "XA":
		cfg.Mode = datasource.XA
	}
	db = must(datasource.Open(t.Context(), c.RM(), cfg))
	t.Cleanup(func() { _ = db.Close() })
	return sell
}

// Each request is delivered twice concurrently, and then twice again. Its handler has two branches, which must take
// effect only once.
func TestDuplicatesTakeEffectOnce(t *testing.T) {
	for _, mode := range []string{"AT", "XA", "TCC"} {
		t.Run(mode, func(t *testing.T) {
			ctx, dsn := t.Context(), testenv.MariaDB(t)
			c := open(t)
			db := must(sql.Open("mysql", dsn))
			t.Cleanup(func() { _ = db.Close() })
			must(db.ExecContext(ctx, "CREATE TABLE sold (id INT AUTO_INCREMENT PRIMARY KEY, n INT)"))
			require.NoError(t, datasource.CreateUndoTable(ctx, db, schema.MySQL))
			sell := sellFunc(t, c, mode, dsn, db)
			b := &fakeBroker{}
			dies := false
			call := b.serve(t, func(ctx context.Context) error {
				assert.NoError(t, sell(ctx))
				if dies {
					dies = false // A second run of the handler would succeed.
					runtime.Goexit()
				}
				return sell(ctx)
			})
			soldTwo := func() bool {
				var n int
				return db.QueryRowContext(ctx, "SELECT COUNT(*) FROM sold").Scan(&n) == nil && n == 2
			}

			b.delivered = b.deliver
			require.NoError(t, c.TM().Run(ctx, options, func(ctx context.Context) error { _, err := call(ctx, "hat"); return err }))
			require.Eventually(t, soldTwo, time.Minute, time.Millisecond)

			dies = true
			require.Error(t, c.TM().Run(ctx, options, func(ctx context.Context) error {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				b.delivered = func(m *primitive.Message) { b.deliver(m); cancel() }
				_, err := call(ctx, "hat")
				assert.ErrorContains(t, err, "no answer")
				return nil // Even a caller that ignores the error must not be able to commit half of the work.
			}))
			require.Eventually(t, soldTwo, time.Minute, time.Millisecond)
		})
	}
}

func TestADuplicateAfterTheEndIsNotRun(t *testing.T) {
	open(t) // The process also has a client of another cluster.
	var request *primitive.Message
	var runs atomic.Int32
	b := &fakeBroker{onRequest: func(m *primitive.Message) { request = m }}
	call := b.serve(t, func(context.Context) error { runs.Add(1); return nil })
	require.NoError(t, inTransaction(t, func(ctx context.Context, _ string) {
		must(call(ctx, "hat"))
		must(call(ctx, "hat"))
	}))
	b.deliver(request)
	assert.EqualValues(t, 2, runs.Load())
}

// When a provider refuses a delivery, another delivery of the same request may be running. So the transaction must not
// commit.
func TestARefusedDeliveryPreventsTheCommit(t *testing.T) {
	call := new(fakeBroker).serve(t, noWork)
	require.NoError(t, extension.GracefulShutdownCallbacks()[Name](t.Context()))
	require.ErrorIs(t, inTransaction(t, func(ctx context.Context, _ string) {
		_, err := call(ctx, "hat")
		assert.ErrorContains(t, err, "shutting down")
	}), tm.ErrRollbackOnly)
}
