package dubbo_test

import (
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	hessian "github.com/apache/dubbo-go-hessian2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/servertest"
)

type reservation struct {
	Item string `json:"item"`
	N    int32  `json:"n"`
}

// Reserver is a Dubbo service that publishes a TCC action. Its method Prepare is the try.
type Reserver struct {
	action *tcc.Handle[reservation]
}

func (r *Reserver) Prepare(ctx context.Context, c *dubbo.BusinessActionContext, item string, n int32) (bool, error) {
	err := dubbo.Try(ctx, r.action, c, reservation{item, n})
	return err == nil, err
}

// reserver registers the action on stock's database. The try reserves items, the confirm sells them, and the cancel
// makes them available again.
func reserver(t *testing.T, stock *service) *Reserver {
	t.Helper()
	require.NoError(t, fence.CreateTable(t.Context(), stock.plain, "sqlite"))
	f, err := fence.New(stock.plain, "")
	require.NoError(t, err)
	move := func(from, to string) func(context.Context, *sql.Tx, reservation) error {
		return func(ctx context.Context, tx *sql.Tx, r reservation) error {
			_, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE stock SET %[1]s = %[1]s - ?, %[2]s = %[2]s + ? WHERE item = ?", from, to), r.N, r.N, r.Item)
			if err != nil {
				return err
			}
			if r.N > 10 {
				return errors.New("no stock")
			}
			return nil
		}
	}
	action, err := tcc.Register(t.Context(), stock.RM(), fence.Guard(f, fence.Action[reservation]{
		Name: "reserve", Try: move("n", "reserved"), Confirm: move("reserved", "sold"), Cancel: move("reserved", "n"),
	}))
	require.NoError(t, err)
	return &Reserver{action}
}

func reserverDDL() []string {
	return []string{"CREATE TABLE stock (item TEXT PRIMARY KEY, n INTEGER, reserved INTEGER, sold INTEGER)",
		"INSERT INTO stock VALUES ('hat', 10, 0, 0)"}
}

func (s *service) books() [3]int {
	s.t.Helper()
	return [3]int{s.number("SELECT n FROM stock"), s.number("SELECT reserved FROM stock"), s.number("SELECT sold FROM stock")}
}

// The consumer's call runs the try, and the coordinator then calls confirm or cancel in the provider. The consumer
// needs only the filter.
func TestTCC(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		coordinator := servertest.Start(t)
		orders := newService(t, coordinator, "orders")
		stock := newService(t, coordinator, "stock", reserverDDL()...)
		remote := p.dial(t, p.serve(t, reserver(t, stock), nil))
		prepare := func(ctx context.Context, n int32) error {
			var done bool
			err := remote.call(ctx, &done, "Prepare", &dubbo.BusinessActionContext{}, "hat", n)
			if err == nil {
				assert.True(t, done)
			}
			return err
		}
		require.NoError(t, orders.run(func(ctx context.Context) error {
			err := prepare(ctx, 3)
			assert.Equal(t, [3]int{7, 3, 0}, stock.books())
			var done bool
			null := remote.call(ctx, &done, "Prepare", nil, "hat", int32(1)) // as Java's consumers do
			if p.name == constant.TriProtocol {
				require.Error(t, null, "dubbo-go reads null over triple now: say so in docs/dubbo.md")
				null = prepare(ctx, 1)
			}
			return errors.Join(err, null)
		}))
		assert.Equal(t, [3]int{6, 0, 4}, stock.books())
		assert.Equal(t, 2, stock.number("SELECT COUNT(*) FROM tcc_fence_log WHERE status = 2"), "each call is a branch")

		require.ErrorIs(t, orders.run(func(ctx context.Context) error { return errors.Join(prepare(ctx, 2), errStop) }), errStop)
		assert.Equal(t, [3]int{6, 0, 4}, stock.books())

		err := orders.run(func(ctx context.Context) error { return prepare(ctx, 20) })
		require.ErrorContains(t, err, "no stock")
		assert.Equal(t, [3]int{6, 0, 4}, stock.books(), "a try that failed")

		require.ErrorContains(t, prepare(t.Context(), 1), "no global transaction")
	})
}

// OldReserver acts like a provider with Java Seata up to 2.0. Its consumer registers the branch, and passes the
// branch's action context to each of the provider's three phases.
type OldReserver struct {
	mu     sync.Mutex
	phases []string
}

func (o *OldReserver) note(ctx context.Context, phase string, c *dubbo.LegacyBusinessActionContext) (bool, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.phases = append(o.phases, fmt.Sprintf("%s %s %s %s in %s", phase, *c.ActionName, *c.XID, *c.BranchID, seen(ctx)))
	return true, nil
}

func (o *OldReserver) Prepare(ctx context.Context, c *dubbo.LegacyBusinessActionContext, _ string) (bool, error) {
	return o.note(ctx, "prepare", c)
}

func (o *OldReserver) Commit(ctx context.Context, c *dubbo.LegacyBusinessActionContext) (bool, error) {
	return o.note(ctx, "commit", c)
}

func (o *OldReserver) Rollback(ctx context.Context, c *dubbo.LegacyBusinessActionContext) (bool, error) {
	return o.note(ctx, "rollback", c)
}

// The consumer registers a TCC action whose try, confirm and cancel each call the provider.
func TestAnActionOfTheConsumers(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		orders := newService(t, servertest.Start(t), "orders")
		old := &OldReserver{}
		remote := p.dial(t, p.serve(t, old, nil))
		call := func(method string, withItem bool) func(context.Context, string) error {
			return func(ctx context.Context, item string) error {
				args := []any{(*dubbo.LegacyBusinessActionContext)(dubbo.NewActionContext(ctx))}
				if withItem {
					args = append(args, item)
				}
				var done bool
				return remote.call(ctx, &done, method, args...)
			}
		}
		action, err := tcc.Register(t.Context(), orders.RM(), tcc.Action[string]{
			Name: "old", Try: call("Prepare", true), Confirm: call("Commit", false), Cancel: call("Rollback", false),
		})
		require.NoError(t, err)
		var want []string
		for _, c := range []struct {
			end     error
			closing string
		}{{nil, "commit"}, {errStop, "rollback"}} {
			require.ErrorIs(t, orders.run(func(ctx context.Context) error {
				require.NoError(t, action.Try(ctx, "hat"))
				var x, id string
				_, err := fmt.Sscanf(old.phases[len(old.phases)-1], "prepare old %s %s", &x, &id)
				require.NoError(t, err)
				require.Equal(t, xid.FromContext(ctx), x)
				want = append(want, fmt.Sprintf("prepare old %s %s in %s TCC", x, id, x), fmt.Sprintf("%s old %s %s in  ", c.closing, x, id))
				return c.end
			}), c.end)
		}
		assert.Equal(t, want, old.phases)
	})
}

// If the consumer has already registered the branch, as Java's consumers do up to Seata 2.0, the try runs in that
// branch.
func TestATryInTheConsumersBranch(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		coordinator := servertest.Start(t)
		stock := newService(t, coordinator, "stock", reserverDDL()...)
		// Phase two goes to the application that has registered the branch.
		remote := p.dial(t, p.serve(t, reserver(t, stock), nil))
		for _, end := range []error{nil, errStop} {
			require.ErrorIs(t, stock.run(func(ctx context.Context) error {
				x := xid.FromContext(ctx)
				id, err := stock.RM().RegisterBranch(ctx, rm.Registration{XID: x, Type: protocol.TypeTCC, ResourceID: "reserve",
					ApplicationData: `{"actionContext":{"item":"hat","n":2}}`})
				require.NoError(t, err)
				text, name := fmt.Sprint(id), "reserve"
				var done bool
				err = remote.call(xid.WithBranchType(ctx, xid.TypeTCC), &done, "Prepare",
					&dubbo.BusinessActionContext{XID: &x, BranchID: &text, ActionName: &name}, "hat", int32(2))
				require.NoError(t, err)
				assert.Equal(t, 1, stock.number("SELECT COUNT(*) FROM tcc_fence_log WHERE branch_id = ? AND status = 1", id))
				return end
			}), end)
		}
		assert.Equal(t, [3]int{8, 0, 2}, stock.books())
		assert.Equal(t, 2, stock.number("SELECT COUNT(*) FROM tcc_fence_log"))
	})
}

// countingCoordinator is a coordinator that only counts branches.
type countingCoordinator struct {
	rm.Coordinator
	branches int
}

func (l *countingCoordinator) RegisterResource(context.Context, rm.Resource) error { return nil }
func (l *countingCoordinator) RegisterBranch(context.Context, rm.Registration) (int64, error) {
	l.branches++
	return 1, nil
}

// If the action context does not match its call, the try must not run.
func TestActionContextsThatDoNotFit(t *testing.T) {
	tried := 0
	try := func(context.Context, int) error { tried++; return nil }
	coordinator := &countingCoordinator{}
	action, err := tcc.Register(t.Context(), coordinator, tcc.Action[int]{Name: "act", Try: try, Confirm: try, Cancel: try})
	require.NoError(t, err)
	str := func(s string) *string { return &s }
	in := xid.NewContext(t.Context(), theXID)
	for name, c := range map[string]struct {
		ctx context.Context
		got dubbo.ActionContext
	}{
		"another transaction":        {in, &dubbo.BusinessActionContext{XID: str(other), BranchID: str("7")}},
		"no transaction named":       {in, &dubbo.BusinessActionContext{BranchID: str("7")}},
		"outside":                    {t.Context(), &dubbo.BusinessActionContext{XID: str(theXID), BranchID: str("7")}},
		"another action":             {in, &dubbo.BusinessActionContext{XID: str(theXID), BranchID: str("7"), ActionName: str("other")}},
		"no number":                  {in, &dubbo.LegacyBusinessActionContext{XID: str(theXID), BranchID: str("x")}},
		"minus":                      {in, &dubbo.LegacyBusinessActionContext{XID: str(theXID), BranchID: str("-1")}},
		"too long":                   {in, &dubbo.BusinessActionContext{XID: str(theXID), BranchID: str("99999999999999999999")}},
		"another action's try":       {xid.WithBranchType(in, xid.TypeTCC), &dubbo.BusinessActionContext{}},
		"the same, without any":      {xid.WithBranchType(in, xid.TypeTCC), nil},
		"the same, with Java's null": {xid.WithBranchType(in, xid.TypeTCC), (*dubbo.LegacyBusinessActionContext)(nil)},
	} {
		err := dubbo.Try(c.ctx, action, c.got, 1)
		require.ErrorIs(t, err, dubbo.ErrActionContext, name)
		require.ErrorContains(t, err, `"act"`, name)
	}
	assert.Zero(t, tried)
	assert.Zero(t, coordinator.branches)

	for _, c := range []dubbo.ActionContext{nil, (*dubbo.BusinessActionContext)(nil), &dubbo.LegacyBusinessActionContext{}, &dubbo.BusinessActionContext{BranchID: str("")}} {
		require.NoError(t, dubbo.Try(in, action, c, 1))
	}
	require.NoError(t, dubbo.Try(in, action, &dubbo.BusinessActionContext{XID: str(theXID), BranchID: str("7"), ActionName: str("act")}, 1))
	assert.Equal(t, 5, tried)
	assert.Equal(t, 4, coordinator.branches, "the last one was the caller's")
}

// javaObject builds the bytes that Java's Hessian writes for an object. They include all fields of the class, even the
// fields that the Go type lacks.
type javaObject []byte

func (o *javaObject) text(s string) {
	*o = append(*o, byte(0x30+len(s)>>8), byte(len(s))) // up to 1,023 characters
	*o = append(*o, s...)
}

func (o *javaObject) class(name string, fields ...string) {
	*o = append(*o, 'C')
	o.text(name)
	*o = append(*o, byte(0x90+len(fields)))
	for _, f := range fields {
		o.text(f)
	}
}

func TestJavasActionContext(t *testing.T) {
	for class, enum := range map[string]string{
		"org.apache.seata.rm.tcc.api.BusinessActionContext": "org.apache.seata.core.model.BranchType",
		"io.seata.rm.tcc.api.BusinessActionContext":         "io.seata.core.model.BranchType",
	} {
		var o javaObject
		o.class(class, "xid", "branchId", "actionName", "isDelayReport", "isUpdated", "branchType", "actionContext")
		o = append(o, 0x60)
		o.text(theXID)
		o.text("2612341069705662466")
		o.text("reserve")
		o = append(o, 'F', 'N')
		o.class(enum, "name")
		o = append(o, 0x61)
		o.text("TCC")
		o = append(o, 'H')
		o.text("action-start-time")
		o = binary.BigEndian.AppendUint64(append(o, 'L'), 1795740088000)
		o.text("n")
		o = append(o, 0x92)
		o = append(o, 'Z')

		got, err := hessian.NewDecoder(o).Decode()
		require.NoError(t, err, class)
		if old, ok := got.(*dubbo.LegacyBusinessActionContext); ok {
			assert.Contains(t, class, "io.seata")
			got = (*dubbo.BusinessActionContext)(old)
		}
		c := got.(*dubbo.BusinessActionContext)
		assert.Equal(t, []string{theXID, "2612341069705662466", "reserve"}, []string{*c.XID, *c.BranchID, *c.ActionName})
		assert.Equal(t, map[string]any{"action-start-time": int64(1795740088000), "n": int32(2)}, c.ActionContext)
	}

	e := hessian.NewEncoder() // an empty context must have nulls, not empty strings, because Java parses the branch id
	require.NoError(t, e.Encode(&dubbo.BusinessActionContext{}))
	assert.Contains(t, string(e.Buffer()), "org.apache.seata.rm.tcc.api.BusinessActionContext")
	assert.Equal(t, "NNNN", string(e.Buffer()[len(e.Buffer())-4:]))
}
