package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga"
)

// script describes the actions of one saga. All sagas in code run the same function, which takes a script as its input.
type script struct {
	Key     string
	Actions []action
	// Halts makes a failed step leave the saga in doubt, so that Forward can continue it.
	Halts bool
}

// action is one element of a script. Exactly one of Step, Sleep, Await, Group and Nested is set.
type action struct {
	Step string `json:",omitempty"`
	// Retried gives the step a retry policy. Optional makes the function ignore its error.
	Retried, Optional bool          `json:",omitempty"`
	Sleep             time.Duration `json:",omitempty"`
	Await             string        `json:",omitempty"`
	// Within is the timeout of Await.
	Within time.Duration `json:",omitempty"`
	Group  [][]action    `json:",omitempty"`
	Nested []action      `json:",omitempty"`
}

func (a action) String() string {
	switch {
	case a.Retried || a.Optional:
		return fmt.Sprintf("%s(retried %v, optional %v)", a.Step, a.Retried, a.Optional)
	case a.Step != "":
		return a.Step
	case a.Sleep != 0:
		return fmt.Sprint("sleep(", a.Sleep, ")")
	case a.Await != "":
		return fmt.Sprint("await(", a.Await, ", ", a.Within, ")")
	case a.Group != nil:
		return fmt.Sprint("group", a.Group)
	}
	return fmt.Sprint("nested", a.Nested)
}

// flows lists the kinds of sagas in code, which differ in their timeouts. The first kind is also used for nested sagas.
var flows = []string{"order", "lease", "loan"}

func (p *process) play(c *saga.Context, s script) (int, error) {
	for _, a := range s.Actions {
		if err := p.act(c, s, a); err != nil {
			return 0, err
		}
	}
	return len(s.Actions), nil
}

func (p *process) act(c *saga.Context, s script, a action) (err error) {
	switch {
	case a.Step != "":
		do := func(ctx context.Context) (string, error) { return a.Step, p.do(ctx, s.Key, a.Step) }
		undo := func(ctx context.Context, _ string) error { return p.undo(ctx, s.Key, a.Step) }
		if a.Retried {
			_, err = saga.StepWithRetry(c, a.Step, saga.RetryPolicy{MaxAttempts: 3, FirstDelay: 2 * time.Second}, do, undo)
		} else {
			_, err = saga.Step(c, a.Step, do, undo)
		}
		if a.Optional {
			return nil
		}
		if s.Halts {
			return saga.Halt(err)
		}
	case a.Sleep != 0:
		c.Sleep(a.Sleep)
	case a.Await != "":
		_, err = saga.Await[string](c, a.Await, a.Within)
	case a.Group != nil:
		g := c.Group()
		for _, branch := range a.Group {
			g.Go(func(c *saga.Context) error {
				_, err := p.play(c, script{Key: s.Key, Actions: branch})
				return err
			})
		}
		err = g.Wait()
	default:
		_, err = p.flows[flows[0]].Call(c, script{Key: s.Key, Actions: a.Nested})
	}
	return err
}

// stateMachine holds the definition of a state machine, and the steps that a successful run performs.
type stateMachine struct {
	name, text string
	steps      []string
}

// task returns the JSON of a state that calls the service of its machine, together with its compensation. The pivot
// state has no compensation, so it cannot be undone.
func task(service, name, more string) string {
	text := fmt.Sprintf(`"%s": {"Type": "ServiceTask", "ServiceName": %q, "ServiceMethod": "do", "Input": ["$.[key]", %q], %s`, name, service, name, more)
	if name == pivot {
		return text + `, "IsForUpdate": true}`
	}
	return text + fmt.Sprintf(`, "CompensateState": "un%s"},
		"un%[1]s": {"Type": "ServiceTask", "ServiceName": %q, "ServiceMethod": "undo", "Input": ["$.[key]", %[1]q]}`, name, service)
}

const (
	pivot    = "ship"
	catchAll = `"Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]`
	ends     = `"Undo": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail", "ErrorCode": "NO"}, "Done": {"Type": "Succeed"}`
)

var (
	// flight is nested in the state machine trip.
	flight = stateMachine{name: "flight", text: `{"Name": "flight", "Version": "1", "StartState": "seat", "States": {` +
		task("flight", "seat", catchAll+`, "Next": "meal"`) + "," + task("flight", "meal", `"Next": "Done"`) + "," + ends + "}}"}

	machines = []stateMachine{
		{"trip", `{"Name": "trip", "Version": "1", "StartState": "hotel", "States": {` +
			task("trip", "hotel", catchAll+`, "Next": "fly"`) + `,
			"fly": {"Type": "SubStateMachine", "StateMachineName": "flight", "Input": [{"key": "$.[key]"}],
				"Output": {"flown": "$.[_sub_statemachine_execution_status_]"}, ` + catchAll + `, "Next": "Check"},
			"Check": {"Type": "Choice", "Choices": [{"Expression": "[flown] == 'SU'", "Next": "car"}], "Default": "Undo"},` +
			task("trip", "car", catchAll+`, "Next": "Done"`) + "," + ends + "}}",
			[]string{"hotel", "seat", "meal", "car"}},
		{"basket", `{"Name": "basket", "Version": "1", "StartState": "Each", "States": {
			"Each": {"Type": "ServiceTask", "ServiceName": "basket", "ServiceMethod": "do", "Input": ["$.[key]", "$.[item]"], "CompensateState": "Return",
				"Loop": {"Collection": "$.[items]", "ElementVariableName": "item", "Parallel": 2}, ` + catchAll + `, "Next": "pay"},
			"Return": {"Type": "ServiceTask", "ServiceName": "basket", "ServiceMethod": "undo", "Input": ["$.[key]", "$.[item]"]},` +
			task("basket", "pay", catchAll+`, "Retry": [{"Exceptions": ["java.lang.Throwable"], "IntervalSeconds": 1.5, "MaxAttempts": 2, "BackoffRate": 2}], "Next": "Done"`) +
			"," + ends + "}}",
			append([]string{"pay"}, items...)},
		{"transfer", `{"Name": "transfer", "Version": "1", "RecoverStrategy": "Forward", "StartState": "debit", "States": {` +
			task("transfer", "debit", `"Next": "credit"`) + "," + task("transfer", "credit", `"Next": "Done"`) + `, "Done": {"Type": "Succeed"}}}`,
			[]string{"debit", "credit"}},
		{"parcel", `{"Name": "parcel", "Version": "1", "StartState": "pack", "States": {` +
			task("parcel", "pack", catchAll+`, "Next": "ship"`) + "," + task("parcel", pivot, `"Next": "bill"`) + "," +
			task("parcel", "bill", `"Next": "Done"`) + "," + ends + "}}",
			[]string{"pack", pivot, "bill"}},
	}

	items = []string{"hat", "cap", "tie"}
)

// maxSignals is more than any script waits for.
const maxSignals = 64

// install registers the code of this process's build with its engine.
func (p *process) install(ctx context.Context) error {
	plan := &p.world.plan
	p.flows = map[string]*saga.Flow[script, int]{}
	for n, name := range flows {
		version := "1"
		if name == p.missingCode {
			version = "2"
		}
		flow := saga.Code(name, version, p.play)
		flow.Timeout = plan.flowTimeouts[n]
		if plan.handlesUnread {
			flow.OnUnreadSignal = p.handleUnread
			for n := range maxSignals {
				flow.HandBack = append(flow.HandBack, fmt.Sprint("signal", n+1))
			}
		}
		p.flows[name] = flow
		if err := p.engine.Register(ctx, flow); err != nil {
			return err
		}
	}
	for _, m := range plan.machines {
		if m.name == p.missingCode {
			continue
		}
		if err := errors.Join(p.engine.Func(m.name, "do", p.do), p.engine.Func(m.name, "undo", p.undo)); err != nil {
			return err
		}
		if _, err := p.engine.Define(ctx, []byte(m.text)); err != nil {
			return err
		}
	}
	return nil
}
