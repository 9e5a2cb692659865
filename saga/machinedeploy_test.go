package saga_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/httpservice"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// The state machine "sale" charges 70, waits, fails to ship, and refunds. The Status mapping of its compensation would
// treat any error as success.
const (
	saleCharge = `"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "charge", "Output": {"paid": "$.#root"}, "CompensateState": "Refund"`
	saleRefund = `"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund", "Input": ["$.[paid]"],
	  "Status": {"$Exception{java.lang.Throwable}": "SU", "true": "SU"}}`
	sale = `{"Name": "sale", "StartState": "Charge", "States": {"Charge": {` + saleCharge + `, "Next": "Ship"},
	  "Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship", "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Back"}]},
	  "Back": {"Type": "CompensationTrigger"}, ` + saleRefund + `}}`
	salePayment = `{"Name": "payment", "StartState": "Charge", "States": {"Charge": {` + saleCharge + `}, ` + saleRefund + `}}`
)

var nestedSale = strings.NewReplacer(saleCharge, `"Type": "SubStateMachine", "StateMachineName": "payment"`, ", "+saleRefund, "").Replace(sale)

func saleWith(input string) string { return strings.Replace(sale, `"$.[paid]"`, input, 1) }

type (
	inAmount struct{ Amount int }
	inCents  struct{ Cents int }
	services map[string]any
)

// seller runs builds of the sale's services on one log.
type seller struct {
	t        *testing.T
	path     string
	refunded []int
	invokers map[string]saga.Invoker
	// unrecorded makes the log omit the fields of types, as an earlier release did.
	unrecorded bool
}

func newSeller(t *testing.T) *seller {
	return &seller{t: t, path: filepath.Join(t.TempDir(), "saga.db")}
}

func (s *seller) refund(n int) { s.refunded = append(s.refunded, n) }

type withoutFields struct{ *sagalog.SQL }

func (s withoutFields) Write(ctx context.Context, b *machine.Batch) error {
	delete(b.Instance().StartParams, machine.VarFields)
	return s.SQL.Write(ctx, b)
}

// open starts a node with the original build of the services. An entry of changes replaces a service, or removes it if
// the entry is nil.
func (s *seller) open(node string, changes services, machines ...string) *saga.Engine {
	store := openSQLite(s.t, s.path, node)
	cfg := saga.Config{Store: store, Logger: quiet(), Invokers: s.invokers}
	if s.unrecorded {
		cfg.Store = withoutFields{store}
	}
	e := openEngine(s.t, cfg)
	all := services{"charge": func() inAmount { return inAmount{70} }, "refund": func(p inAmount) { s.refund(p.Amount) },
		"ship": func() error { return errors.New("sold out") }}
	maps.Copy(all, changes)
	for name, fn := range all {
		if fn != nil {
			require.NoError(s.t, e.Func("s", name, fn))
		}
	}
	define(s.t, e, machines...)
	return e
}

// interrupt starts a sale on node "a", and stops that node while the sale waits in "ship", or in another service that
// changes makes wait.
func (s *seller) interrupt(changes services, machines ...string) (id string) {
	all := services{"ship": func(ctx context.Context) { <-ctx.Done() }}
	maps.Copy(all, changes)
	e := s.open("a", all, machines...)
	run, err := e.StartAsync(s.t.Context(), "sale", map[string]any{"order": inAmount{70}}, saga.StartOptions{})
	require.NoError(s.t, err)
	synctest.Wait()
	stop(s.t, e)
	synctest.Wait()
	return run.ID
}

// finishes checks that a node recovers the sale and refunds the full amount.
func (s *seller) finishes(e *saga.Engine, id string) {
	require.Empty(s.t, s.refunded)
	_, err := e.Replay(s.t.Context(), id)
	require.NoError(s.t, err)
	_, err = e.Recover(s.t.Context())
	require.NoError(s.t, err)
	ended, err := e.Get(s.t.Context(), id)
	require.NoError(s.t, err)
	assert.Equal(s.t, machine.Succeeded, ended.Compensation)
	assert.NotContains(s.t, ended.Variables, machine.VarFields)
	assert.Equal(s.t, []int{70}, s.refunded)
}

// Java engines treat every start parameter that is not null as a variable. So any extra
// parameter that Qiao stores must be null.
func TestOtherEnginesFindNoExtraVariableInTheRoot(t *testing.T) {
	for _, input := range []string{`"$.#root"`, `{"all": ["$.#this"]}`, `"$.keySet()"`} {
		synctest.Test(t, func(t *testing.T) {
			s := newSeller(t)
			id := s.interrupt(nil, saleWith(input))
			log, err := openSQLite(t, s.path, "b").Load(t.Context(), id)
			require.NoError(t, err)
			for name, value := range log.Instance.StartParams {
				assert.Equal(t, name == "order", value != nil, "%s: %s", input, name)
			}
		})
	}
}

func TestAMachineThatADeployBreaksGoesToAnotherNode(t *testing.T) {
	never := func(inCents) { t.Error("a wrong refund") }
	cents := func() inCents { return inCents{70} }
	for name, c := range map[string]struct {
		old, next     []string
		before, after services
		unrecorded    bool
		want          error
	}{
		"parameter":       {old: []string{sale}, after: services{"refund": never}, want: saga.ErrChanged},
		"start parameter": {old: []string{saleWith(`"$.[order]"`)}, after: services{"refund": never}, want: saga.ErrChanged},
		"all variables":   {old: []string{saleWith(`"$.#root.get('paid')"`)}, after: services{"refund": never}, want: saga.ErrChanged},
		"inner parameter": {old: []string{salePayment, nestedSale}, after: services{"refund": never}, want: saga.ErrChanged},
		"another type":    {old: []string{sale}, after: services{"refund": func([]int) {}}, want: saga.ErrChanged},
		"result": {old: []string{saleWith(`{"amount": "$.[paid].Amount"}`)}, after: services{"charge": cents}, want: saga.ErrChanged,
			before: services{"charge": func(ctx context.Context) (p inAmount) { <-ctx.Done(); return p }}},
		"earlier release, shared type": {old: []string{sale}, after: services{"charge": cents, "refund": never}, unrecorded: true, want: saga.ErrChanged},
		"earlier release, new definition": {old: []string{saleWith(`{"amount": 70}`)}, next: []string{saleWith(`{"cents": 70}`)},
			after: services{"refund": never}, unrecorded: true, want: saga.ErrChanged},
		"begun by Java":   {old: []string{sale}, after: services{"refund": never}, unrecorded: true, want: saga.ErrChanged},
		"no compensation": {old: []string{sale}, after: services{"refund": nil}, want: saga.ErrNoService},
		"no inner compensation": {old: []string{salePayment, nestedSale}, next: []string{strings.Replace(salePayment, `"refund"`, `"ship"`, 1)},
			after: services{"refund": nil}, want: saga.ErrNoService},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSeller(t)
				s.unrecorded = c.unrecorded
				id := s.interrupt(c.before, c.old...)
				changed := s.open("a", c.after, c.next...)
				_, err := changed.Replay(t.Context(), id)
				assert.ErrorIs(t, err, c.want)
				_, err = changed.Recover(t.Context())
				require.ErrorIs(t, err, c.want)
				s.finishes(s.open("b", nil), id)
			})
		})
	}
}

func TestAMachineSurvivesHarmlessDeploys(t *testing.T) {
	var s *seller
	loose := services{"refund": func(p struct{ Amount, Tip int }) { s.refund(p.Amount) }}
	for name, c := range map[string][2]services{
		"added field":           {nil, loose},
		"removed field":         {{"refund": func(struct{ Amount, Fee, Tip int }) {}}, loose},
		"never matched":         {loose, loose},
		"map":                   {nil, {"refund": func(p map[string]int) { s.refund(p["amount"]) }}},
		"result that is logged": {nil, {"charge": func() inCents { return inCents{70} }}},
		"tag keeps the name": {nil, {"refund": func(p struct {
			Cents int `json:"amount"`
		}) {
			s.refund(p.Cents)
		}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s = newSeller(t)
				id := s.interrupt(c[0], saleWith(`{"amount": "$.[paid].Amount", "fee": 1}`))
				s.finishes(s.open("a", c[1], saleWith(`{"amount": 0}`)), id) // the saga keeps its definition
			})
		})
	}
}

func TestAMachineWhoseInvokerLacksTheServiceGoesToAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeller(t)
		s.invokers = map[string]saga.Invoker{"http": httpservice.New(httpservice.Config{})} // has no service "s", so it sends nothing
		id := s.interrupt(nil, strings.Replace(sale, `"refund"`, `"refund", "ServiceType": "http"`, 1))
		_, err := s.open("a", nil).Recover(t.Context())
		require.ErrorIs(t, err, saga.ErrNoService)
		s.invokers = map[string]saga.Invoker{"http": invoker(func(context.Context, saga.Request) (any, error) { s.refund(70); return nil, nil })}
		s.finishes(s.open("b", nil), id)
	})
}

func TestCompensateWithARenamedField(t *testing.T) {
	s := newSeller(t)
	ended, err := s.open("a", services{"ship": func() {}}, sale).Start(t.Context(), "sale", nil, saga.StartOptions{})
	require.NoError(t, err)
	changed := s.open("b", services{"refund": func(p inCents) { s.refund(p.Cents) }})
	_, err = changed.Compensate(t.Context(), ended.ID, nil)
	require.ErrorContains(t, err, fmt.Sprintf(`s.refund: argument 1 has ["Amount"], which %T does not read, and lacks ["Cents"]`, inCents{}))
	_, err = changed.Compensate(t.Context(), ended.ID, map[string]any{"paid": inCents{70}})
	require.NoError(t, err)
	assert.Equal(t, []int{70}, s.refunded)
}

func TestCloseReleasesAMachineAfterItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeller(t)
		returns := make(chan struct{})
		began := time.Now()
		id := s.interrupt(services{"ship": func() { <-returns }}, sale) // ignores its context
		assert.Less(t, time.Since(began), 5*time.Second)
		other := s.open("b", nil)
		_, err := other.Compensate(t.Context(), id, nil)
		assert.ErrorIs(t, err, saga.ErrUndoRequested)
		assert.Empty(t, s.refunded, "the call is still in flight")
		close(returns)
		synctest.Wait()
		_, err = other.Compensate(t.Context(), id, nil)
		require.NoError(t, err)
		assert.Equal(t, []int{70}, s.refunded)
	})
}

func TestForwardLeavesAReleasedCompensationToRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSeller(t)
		id := s.interrupt(services{"ship": func() error { return errors.New("sold out") },
			"refund": func(ctx context.Context, _ inAmount) { <-ctx.Done() }}, sale)
		e := s.open("b", services{"ship": func() { t.Error("a sale is shipped that may be refunded") }}, sale)
		_, err := e.Forward(t.Context(), id, nil) // as when a coordinator retries a commit
		require.ErrorIs(t, err, saga.ErrRunning)
		_, err = e.SkipAndForward(t.Context(), id, nil)
		require.ErrorIs(t, err, saga.ErrRunning)
		s.finishes(e, id)
	})
}
