package txtest_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// steps holds the steps of a saga that reserves stock and then ships it. Each step runs an SQL assignment on the stock
// table. In the assignment, "seen" is 1 if the reservation exists, and 0 otherwise.
type steps struct {
	*shop
	reserve, release string
}

const seen = "(SELECT COUNT(*) FROM movement)"

func (s steps) Reserve(ctx context.Context) (bool, error) {
	call, _ := saga.FromContext(ctx)
	return true, exec(ctx, s.db, updateStock(s.reserve), "INSERT INTO movement SELECT '"+call.Key+"', 2 WHERE "+seen+" = 0")
}

func (s steps) Release(ctx context.Context) (bool, error) {
	return true, exec(ctx, s.db, updateStock(s.release), "DELETE FROM movement")
}

func (s steps) Ship(ctx context.Context) (bool, error) {
	return true, exec(ctx, s.db, updateStock("sold_out = CURRENT_TIMESTAMP"))
}

func (s *shop) sagas() *saga.Engine {
	ctx := s.t.Context()
	require.NoError(s.t, sagalog.CreateTables(ctx, s.plain))
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: s.plain, Node: "one"})
	require.NoError(s.t, err)
	e, err := saga.Open(ctx, saga.Config{Store: store, Coordinator: s.client.Saga()})
	require.NoError(s.t, err)
	s.t.Cleanup(func() {
		assert.NoError(s.t, e.Close(context.Background()))
		assert.NoError(s.t, store.Close())
	})
	return e
}

func (s steps) inCode() func(context.Context) error {
	e := s.sagas()
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (bool, error) {
		undo := func(ctx context.Context, _ bool) error { _, err := s.Release(ctx); return err }
		if _, err := saga.Step(c, "Reserve", s.Reserve, undo); err != nil {
			return false, err
		}
		return saga.Step(c, "Ship", s.Ship, nil)
	})
	require.NoError(s.t, e.Register(s.t.Context(), order))
	return func(ctx context.Context) error { _, err := order.Run(ctx, e, 0, saga.StartOptions{}); return err }
}

// asMachine defines the saga as a state machine that compensates after an exception of the class caught. After any
// other exception, the coordinator asks the application to continue the saga.
func (s steps) asMachine(caught string) func(context.Context) error {
	e := s.sagas()
	require.NoError(s.t, e.Service("shop", s))
	task := `"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod"`
	catch := `"Catch": [{"Exceptions": ["` + caught + `"], "Next": "Undo"}]`
	_, err := e.Define(s.t.Context(), []byte(`{"Name": "order", "StartState": "Reserve", "States": {
		"Reserve": {`+task+`: "reserve", "CompensateState": "Release", `+catch+`, "Next": "Ship"},
		"Ship": {`+task+`: "ship", `+catch+`, "Next": "Done"},
		"Release": {`+task+`: "release"},
		"Undo": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"}, "Done": {"Type": "Succeed"}}}`))
	require.NoError(s.t, err)
	return func(ctx context.Context) error {
		_, err := e.Start(ctx, "order", nil, saga.StartOptions{})
		return err
	}
}

const (
	reserveOnce = "n = n - 2 * (1 - " + seen + ")"
	releaseOnce = "n = n + 2 * " + seen
)

func TestSagas(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ reserve, release, want string }{
		"correct":                 {reserveOnce, releaseOnce, "^$"},
		"incomplete compensation": {reserveOnce + ", frozen = 2", releaseOnce, `lost reply of step Reserve: the flow failed.*\n` + tea + "frozen is 2, want 0"},
		"step twice":              {"n = n - 2", releaseOnce, "repeated step Reserve" + succeeded + tea + "n is 6, want 8"},
		"compensation twice":      {reserveOnce, "n = n + 2", `with repeated phase two: the flow failed.*\n` + tea + "n is 12, want 10"},
	} {
		for _, kind := range []string{"code", "machine"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				s := steps{openShop(t, sqlite, datasource.AT), c.reserve, c.release}
				f := s.flow(nil)
				if kind == "code" {
					f.Run = s.inCode()
				} else {
					f.Run = s.asMachine("java.lang.Throwable")
				}
				assert.Regexp(t, c.want, s.atomic(f).failures)
			})
		}
	}
}

func TestASagaInDoubtMayEndEitherWay(t *testing.T) {
	t.Parallel()
	s := steps{openShop(t, sqlite, datasource.AT), reserveOnce, releaseOnce}
	f := s.flow(nil)
	f.Run = s.asMachine("java.lang.ArithmeticException")
	assert.Empty(t, s.atomic(f).failures)
}
