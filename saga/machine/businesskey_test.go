package machine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// paymentFixture runs a machine in which each payment gets a generated number, its business key. A refund identifies
// the payment by that number.
type paymentFixture struct {
	t        *testing.T
	x        *machine.Execution
	p        *machine.Program
	settings machine.Settings
	// rows and numbers count the row ids and the payment numbers that have been generated.
	rows, numbers int
}

func newPaymentFixture(t *testing.T, states string) *paymentFixture {
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "Pay", "States": {` + states + `}}`))
	require.NoError(t, err)
	w := &paymentFixture{t: t}
	w.p, err = machine.Compile(m)
	require.NoError(t, err)
	w.settings.NewID = func(string) string { w.numbers++; return fmt.Sprint("no", w.numbers) }
	w.x = machine.New(w.p, w.settings, &machine.Instance{ID: "i", StartParams: map[string]any{"items": []any{"a", "b"}}})
	return w
}

// call checks that all calls of a step belong to the named state, and assigns ids to their new rows. It returns the
// first call and that call's first argument.
func (w *paymentFixture) call(step machine.Step, name string) (c machine.Call, number any) {
	require.NotEmpty(w.t, step.Calls)
	for _, c := range step.Calls {
		require.Equal(w.t, name, c.State.Name)
		w.rows++
		if c.Row.ID == "" {
			c.Row.ID = fmt.Sprint(w.rows)
		}
	}
	return step.Calls[0], step.Calls[0].Input[0]
}

func (w *paymentFixture) answer(c machine.Call, f *machine.Failure) machine.Step {
	return w.x.Returned(time.Now(), machine.Result{Row: c.Row, Output: map[string]any{"receipt": "of " + fmt.Sprint(c.Input[0])}, Failure: f})
}

func (w *paymentFixture) reload() {
	var err error
	w.x, err = machine.Reload(w.p, w.settings, &machine.Log{Instance: w.x.Instance, Rows: w.x.Rows})
	require.NoError(w.t, err)
}

const (
	payment = `"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund",
		"Input": ["$Sequence.PAY|SIMPLE"], "Output": {"receipt": "$.[receipt]"}, `
	refund = `"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund",
		"Input": ["$.[Pay_business_key_]", "$.[receipt]"]}`
)

// Every payment is refunded under its own number, even if the machine has entered the paying state several times.
func TestEachPaymentIsRefunded(t *testing.T) {
	for name, states := range map[string]string{
		"a circle": payment + `"Next": "More"}, "More": {"Type": "Choice", "Choices": [{"Expression": "[receipt] != 'of no2'", "Next": "Pay"}], "Default": "Undo"},
			"Undo": {"Type": "CompensationTrigger"}, ` + refund,
		"a loop": payment + `"Loop": {"Collection": "$.[items]"}, "Next": "Undo"}, "Undo": {"Type": "CompensationTrigger"}, ` + refund,
	} {
		for _, crash := range []bool{false, true} {
			t.Run(fmt.Sprint(name, crash), func(t *testing.T) {
				w := newPaymentFixture(t, states)
				pay, _ := w.call(w.x.Begin(time.Now()), "Pay")
				pay, _ = w.call(w.answer(pay, nil), "Pay")
				step := w.answer(pay, nil)
				for _, number := range []string{"no2", "no1"} {
					if crash {
						w.reload()
						step = w.x.Resume(time.Now())
					}
					back, got := w.call(step, "Refund")
					require.Equal(t, number, got)
					require.Equal(t, "of "+number, back.Input[1])
					step = w.answer(back, nil)
				}
				require.True(t, step.Ended)
			})
		}
	}
}

// A payment that may have taken effect keeps its number when it is retried, because the service detects duplicates by
// that number. The refund refers to the number of the last attempt. All attempts of the refund also share one number.
func TestWhatMayBePaidKeepsItsNumber(t *testing.T) {
	const twice = `"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund",
		"Input": ["$Sequence.REFUND|SIMPLE", {"of": "$.[Pay_business_key_]"}]}`
	away := &machine.Failure{Class: "Away", Network: machine.NotSent}
	for _, update := range []bool{false, true} {
		for name, again := range map[string]struct {
			failure *machine.Failure
			number  string
		}{"a crash": {nil, "no1"}, "no answer": {&machine.Failure{Class: "Late"}, "no1"}, "no connection": {away, "no2"}} {
			t.Run(fmt.Sprint(name, update), func(t *testing.T) {
				w := newPaymentFixture(t, payment+`"Next": "Undo"}, "Undo": {"Type": "CompensationTrigger"}, `+twice)
				w.settings.RetryUpdate = update
				w.settings.CompensateUpdate = update
				pay, _ := w.call(w.x.Begin(time.Now()), "Pay")
				if again.failure != nil {
					w.answer(pay, again.failure)
				}
				w.reload()
				step, err := w.x.Forward(time.Now(), nil, false, nil)
				require.NoError(t, err)
				pay, number := w.call(step, "Pay")
				require.Equal(t, again.number, number)
				_, back := w.call(w.answer(pay, nil), "Refund")
				w.reload()
				refund, number := w.call(w.x.Resume(time.Now()), "Refund")
				require.Equal(t, back, number)
				require.Equal(t, map[string]any{"of": again.number}, refund.Input[1])
				w.answer(refund, away) // This attempt was not sent, but the first attempt may still have done its work.
				w.reload()
				step, err = w.x.Compensate(time.Now(), nil)
				require.NoError(t, err)
				_, number = w.call(step, "Refund")
				require.Equal(t, back, number)
			})
		}
	}
}

// A nested machine that a crash has interrupted keeps its number, because the number is the business key of the nested
// instance that is resumed.
func TestAMachineInsideKeepsItsNumber(t *testing.T) {
	w := newPaymentFixture(t, `"Pay": {"Type": "SubStateMachine", "StateMachineName": "pay", "CompensateState": "Refund", "Input": ["$Sequence.PAY|SIMPLE"],
		"Next": "Undo"}, "Undo": {"Type": "CompensationTrigger"}, `+refund)
	_, first := w.call(w.x.Begin(time.Now()), "Pay")
	w.reload()
	pay, number := w.call(w.x.Resume(time.Now()), "Pay")
	require.Equal(t, first, number)
	step := w.x.Returned(time.Now(), machine.Result{Row: pay.Row, Status: machine.Succeeded})
	_, number = w.call(step, "Refund")
	require.Equal(t, first, number)
}

// The refund of a loop element with an unknown outcome gets the saga's variables. That includes a variable that the
// payment's output would have replaced.
func TestARefundOfAnElementInDoubt(t *testing.T) {
	w := newPaymentFixture(t, payment+`"Loop": {"Collection": "$.[items]"}, "Catch": [{"Exceptions": ["Late"], "Next": "Undo"}]},
		"Undo": {"Type": "CompensationTrigger"}, `+refund)
	w.x = machine.New(w.p, w.settings, &machine.Instance{ID: "i", StartParams: map[string]any{"items": []any{"a"}, "receipt": "of the order"}})
	pay, _ := w.call(w.x.Begin(time.Now()), "Pay")
	back, _ := w.call(w.x.Returned(time.Now(), machine.Result{Row: pay.Row, Failure: &machine.Failure{Class: "Late"}}), "Refund")
	require.Equal(t, []any{"no1", "of the order"}, back.Input)
}

// A loop element with an unknown outcome keeps its number after a crash, and in a later visit of the loop. If the later
// visit has a different item at that index, it is a separate payment, and both payments are refunded.
func TestTheNumbersOfALoop(t *testing.T) {
	for item, refunds := range map[string][]string{"a": {"no1"}, "z": {"no2", "no1"}} {
		w := newPaymentFixture(t, payment+`"Loop": {"Collection": "$.[items]"}, "Catch": [{"Exceptions": ["Late"], "Next": "Choose"}], "Next": "Undo"},
			"Choose": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "choose", "Input": [1], "Output": {"items": "$.#root"}, "Next": "Pay"},
			"Undo": {"Type": "CompensationTrigger"}, `+refund)
		w.call(w.x.Begin(time.Now()), "Pay")
		w.reload()
		pay, number := w.call(w.x.Resume(time.Now()), "Pay")
		require.Equal(t, "no1", number)
		choose, _ := w.call(w.answer(pay, &machine.Failure{Class: "Late"}), "Choose")
		pay, number = w.call(w.x.Returned(time.Now(), machine.Result{Row: choose.Row, Output: []any{item}}), "Pay")
		require.Equal(t, refunds[0], number, item)
		step := w.answer(pay, nil)
		for _, want := range refunds {
			back, number := w.call(step, "Refund")
			require.Equal(t, want, number, item)
			step = w.answer(back, nil)
		}
		require.True(t, step.Ended, item)
	}
}
