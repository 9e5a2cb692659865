package saga_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// earlierRelease is a Store that drops the data that earlier releases did not log.
type earlierRelease struct{ sagalog.Store }

func (s earlierRelease) Write(ctx context.Context, b *machine.Batch) error {
	without := func(v any) any {
		if m, ok := v.(map[string]any); ok {
			m = maps.Clone(m)
			delete(m, "fields")
			delete(m, "unreadable")
			delete(m, "writeOnly")
			return m
		}
		return v
	}
	strip := func(rows []*machine.Row) (stripped []*machine.Row) {
		for _, r := range rows {
			own := *r
			own.Input, own.Output = without(r.Input), without(r.Output)
			if r.Type == "Signal" {
				own.ServiceMethod, own.ServiceType = "", ""
			}
			stripped = append(stripped, &own)
		}
		return stripped
	}
	if b.Insert != nil {
		delete(b.Insert.StartParams, "writeOnly")
	}
	own := *b
	own.Begun, own.Done = strip(b.Begun), strip(b.Done)
	return s.Store.Write(ctx, &own)
}

// forBothLogs runs f twice in a synctest bubble. f gets a log, and a store that writes to that log: first as this
// release does, and then as an earlier release did.
func forBothLogs(t *testing.T, name string, f func(t *testing.T, log, writer sagalog.Store)) {
	t.Run(name+"/present", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { log := sagalog.NewMemory(); f(t, log, log) })
	})
	t.Run(name+"/earlier", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { log := sagalog.NewMemory(); f(t, log, earlierRelease{log}) })
	})
}

type charged struct {
	ID     string
	Amount int
}

// build is one deployment of a saga that gets a value, waits for the signal "cancel", fails, and refunds the value.
type build struct {
	*saga.Engine
	start   func() (id string)
	refunds []string
	logged  bytes.Buffer
}

// deploy opens a build that decodes its value as a T. source says where the value is logged, such as "input" or
// "signal".
func deploy[T any](t *testing.T, store sagalog.Store, source string, value T) *build {
	b := new(build)
	b.Engine = openEngine(t, saga.Config{Store: store, Logger: slog.New(slog.NewTextHandler(&b.logged, nil))})
	do := func(context.Context) (T, error) { return value, nil }
	refund := func(_ context.Context, v T) error { b.refunds = append(b.refunds, fmt.Sprint(v)); return nil }
	quote := saga.Code("quote", "1", func(*saga.Context, int) (T, error) { return value, nil })
	pay := saga.Code("pay", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := saga.Step(c, "charge", do, refund)
		return 0, err
	})
	order := func(c *saga.Context, v T) (_ int, err error) {
		charge := func() {
			_, _ = saga.Step(c, "charge", func(context.Context) (int, error) { return 0, nil },
				func(ctx context.Context, _ int) error { return refund(ctx, v) })
		}
		switch source {
		case "input":
			charge()
		case "step":
			_, err = saga.Step(c, "charge", do, refund)
		case "step without undo":
			_, err = saga.Step(c, "charge", do, nil)
		case "renamed step":
			_, err = saga.Step(c, "debit", do, refund)
		case "nested step":
			_, err = pay.Call(c, 0)
		case "nested result":
			charge()
			v, err = quote.Call(c, 0)
		case "signal", "pending signal":
			charge()
			v, err = saga.Await[T](c, "paid", 0)
		}
		if err == nil {
			_, err = saga.Await[int](c, "cancel", 0)
		}
		return 0, errors.Join(err, errors.New("cancelled"))
	}
	require.NoError(t, b.Register(t.Context(), quote, pay))
	if source == "input" {
		b.start = starter(t, b.Engine, value, order)
	} else {
		b.start = starter(t, b.Engine, 0, func(c *saga.Context, _ int) (int, error) { return order(c, value) })
	}
	return b
}

// starter registers fn as the saga "order", and returns a function that starts one.
func starter[In any](t *testing.T, e *saga.Engine, in In, fn func(*saga.Context, In) (int, error)) func() string {
	flow := saga.Code("order", "1", fn)
	require.NoError(t, e.Register(t.Context(), flow))
	return func() string {
		s, err := flow.Start(t.Context(), e, in, saga.StartOptions{})
		require.NoError(t, err)
		return s.ID
	}
}

// leaveWaiting starts a saga that charges 70, and closes its engine. payload is the value of the signal "paid".
func leaveWaiting(t *testing.T, store sagalog.Store, source string, payload any) (id string) {
	b := deploy(t, store, source, charged{"a", 70})
	id = b.start()
	if source == "signal" {
		require.NoError(t, b.Signal(t.Context(), id, "paid", payload, saga.SignalOptions{}))
		synctest.Wait()
	}
	require.NoError(t, b.Close(t.Context()))
	if source == "pending signal" {
		require.NoError(t, b.Signal(t.Context(), id, "paid", payload, saga.SignalOptions{}))
	}
	require.NoError(t, b.Signal(t.Context(), id, "cancel", 0, saga.SignalOptions{}))
	return id
}

// resume recovers the saga and returns the error with which the build stops it. It also checks that Replay predicts
// that error.
func (b *build) resume(t *testing.T, id string) error {
	before, err := b.Get(t.Context(), id)
	require.NoError(t, err)
	n, predicted := b.Replay(t.Context())
	assert.Equal(t, 1, n)
	after, err := b.Get(t.Context(), id)
	require.NoError(t, err)
	assert.Equal(t, before, after, "Replay writes nothing")
	assert.Empty(t, b.refunds, "Replay calls nothing")
	_, err = b.Recover(t.Context())
	if err == nil {
		_, err = b.Wait(t.Context(), id)
	}
	assert.Equal(t, errors.Is(err, saga.ErrChanged), predicted != nil, "Replay: %v; the run: %v", predicted, err)
	return err
}

var valueSources = []string{"input", "step", "nested step", "nested result", "signal", "pending signal"}

func TestARenamedFieldStopsTheSaga(t *testing.T) {
	type renamed struct {
		ID    string
		Cents int
	}
	for _, source := range valueSources {
		forBothLogs(t, source, func(t *testing.T, log, writer sagalog.Store) {
			id := leaveWaiting(t, writer, source, charged{"a", 70})
			if writer != log && strings.HasSuffix(source, "signal") { // the log lacks the signal's type, so only Replay reports the change
				_, err := deploy(t, log, source, renamed{}).Replay(t.Context())
				require.ErrorIs(t, err, saga.ErrChanged)
				assert.Regexp(t, `"Amount".*"Cents"`, err.Error())
				return
			}
			for range 2 { // the first attempt must not make the second trust the log
				b := deploy(t, log, source, renamed{})
				err := b.resume(t, id)
				require.ErrorIs(t, err, saga.ErrChanged)
				assert.Regexp(t, `"Amount".*"Cents"`, err.Error())
				assert.Empty(t, b.refunds)
			}
			b := deploy(t, log, source, charged{})
			require.NoError(t, b.resume(t, id))
			assert.Equal(t, []string{"{a 70}"}, b.refunds)
		})
	}
}

func TestAFieldMayBeRemovedBesideOptionalOnes(t *testing.T) {
	type after struct {
		Amount int    `json:",omitempty"`
		Note   string `json:",omitempty"`
	}
	type before struct {
		after
		Gift bool
	}
	value := before{after{Amount: 70}, true}
	for _, source := range []string{"input", "step", "nested step", "nested result"} {
		synctest.Test(t, func(t *testing.T) {
			log := sagalog.NewMemory()
			old := deploy(t, log, source, value)
			id := old.start()
			require.NoError(t, old.Close(t.Context()))
			require.NoError(t, old.Signal(t.Context(), id, "cancel", 0, saga.SignalOptions{}))
			b := deploy(t, log, source, after{})
			require.NoError(t, b.resume(t, id), source)
			assert.Equal(t, []string{"{70 }"}, b.refunds, source)
		})
	}

	log := sagalog.NewMemory()
	oldBuild, newBuild := openEngine(t, saga.Config{Store: log}), openEngine(t, saga.Config{Store: log})
	oldFlow := saga.Code("quote", "1", func(*saga.Context, int) (before, error) { return value, nil })
	newFlow := saga.Code("quote", "1", func(*saga.Context, int) (after, error) { return after{}, nil })
	require.NoError(t, oldBuild.Register(t.Context(), oldFlow))
	require.NoError(t, newBuild.Register(t.Context(), newFlow))
	_, err := oldFlow.Run(t.Context(), oldBuild, 0, saga.StartOptions{BusinessKey: "k"})
	require.NoError(t, err)
	repeat, err := newFlow.StartOnce(t.Context(), newBuild, "k", 0)
	require.NoError(t, err)
	result, err := repeat.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, value.after, result)
}

// audited encodes a JSON member that it does not decode again.
type audited struct {
	Amount int    `json:",omitempty"`
	Note   string `json:",omitempty"`
	by     string `json:"-"`
}

func (a audited) MarshalJSON() ([]byte, error) {
	type plain audited
	return json.Marshal(struct {
		plain
		By string `json:",omitempty"`
	}{plain(a), a.by})
}

// auditedCents is audited after a rename.
type auditedCents struct {
	Cents int `json:",omitempty"`
}

func (a auditedCents) MarshalJSON() ([]byte, error) {
	type plain auditedCents
	return json.Marshal(plain(a))
}

func TestAMemberThatMarshalJSONAddsIsNoChange(t *testing.T) {
	for _, source := range valueSources {
		for _, value := range []audited{{Amount: 70, by: "ann"}, {Amount: 70}} {
			forBothLogs(t, source, func(t *testing.T, log, writer sagalog.Store) {
				b := deploy(t, writer, source, value)
				id := b.start()
				if source == "signal" {
					require.NoError(t, b.Signal(t.Context(), id, "paid", value, saga.SignalOptions{}))
					synctest.Wait()
				}
				require.NoError(t, b.Close(t.Context()))
				if source == "pending signal" {
					require.NoError(t, b.Signal(t.Context(), id, "paid", value, saga.SignalOptions{}))
				}
				require.NoError(t, b.Signal(t.Context(), id, "cancel", 0, saga.SignalOptions{}))
				if writer == log {
					require.ErrorIs(t, deploy(t, log, source, auditedCents{}).resume(t, id), saga.ErrChanged)
				}
				b = deploy(t, log, source, value)
				require.NoError(t, b.resume(t, id))
				assert.Equal(t, []string{"{70  }"}, b.refunds)
			})
		}
	}
}

func TestHarmlessChangesOfAValue(t *testing.T) {
	type extended struct {
		Amount float64 `json:"amount"`
		ID     string
		Tip    int
	}
	for _, source := range valueSources {
		for want, next := range map[string]func(*testing.T, sagalog.Store) *build{
			"{70 a 0}":            func(t *testing.T, s sagalog.Store) *build { return deploy(t, s, source, extended{}) },
			"&{70}":               func(t *testing.T, s sagalog.Store) *build { return deploy(t, s, source, &struct{ Amount int64 }{}) },
			"map[Amount:70 ID:a]": func(t *testing.T, s sagalog.Store) *build { return deploy(t, s, source, map[string]any{}) },
		} {
			forBothLogs(t, source+"/"+want, func(t *testing.T, log, writer sagalog.Store) {
				id := leaveWaiting(t, writer, source, charged{"a", 70})
				b := next(t, log)
				require.NoError(t, b.resume(t, id))
				assert.Equal(t, []string{want}, b.refunds)
			})
		}
	}
}

func TestASignalThatNeverMatchedIsNoChange(t *testing.T) {
	for _, source := range []string{"signal", "pending signal"} {
		synctest.Test(t, func(t *testing.T) {
			log := sagalog.NewMemory()
			id := leaveWaiting(t, log, source, map[string]any{"Amount": 70, "Fee": 1, "Bank": "b"})
			b := deploy(t, log, source, struct{ Amount, Tip int }{})
			require.NoError(t, b.resume(t, id))
			assert.Equal(t, []string{"{70 0}"}, b.refunds)
		})
	}
	forBothLogs(t, "wrong type", func(t *testing.T, log, writer sagalog.Store) {
		skipsGarbage := func(c *saga.Context, _ int) (int, error) {
			_, _ = saga.Await[int](c, "n", 0)
			return saga.Await[int](c, "n", 0)
		}
		e := openEngine(t, saga.Config{Store: writer})
		id := starter(t, e, 0, skipsGarbage)()
		require.NoError(t, e.Signal(t.Context(), id, "n", "garbage", saga.SignalOptions{}))
		synctest.Wait()
		require.NoError(t, e.Close(t.Context()))
		e = openEngine(t, saga.Config{Store: log, Logger: quiet()})
		starter(t, e, 0, skipsGarbage)
		_, err := e.Recover(t.Context())
		require.NoError(t, err)
	})
}

func TestUnchangedCodeUndoesASagaWhoseSignalLooksRenamed(t *testing.T) {
	for _, source := range []string{"signal", "pending signal"} {
		forBothLogs(t, source, func(t *testing.T, log, writer sagalog.Store) {
			id := leaveWaiting(t, writer, source, map[string]any{"Amount": 70, "Bank": "b"}) // without the optional ID
			b := deploy(t, log, source, charged{})
			mustRecover(t, b.Engine, 1)
			_, err := b.Wait(t.Context(), id)
			require.NoError(t, err)
			assert.Equal(t, []string{"{ 70}"}, b.refunds)
			assert.Contains(t, b.logged.String(), "the code does not match the log")
		})
	}
}

func TestASignalFromAnotherBuildOfItsType(t *testing.T) {
	renamed := func() any { type charged struct{ Cents int }; return &charged{70} }
	retyped := func() any { type charged struct{ Amount []int }; return charged{[]int{70}} }
	for _, payload := range []any{renamed(), retyped()} {
		b := deploy(t, sagalog.NewMemory(), "signal", charged{})
		id := b.start()
		require.NoError(t, b.Signal(t.Context(), id, "cancel", 0, saga.SignalOptions{}))
		require.NoError(t, b.Signal(t.Context(), id, "paid", payload, saga.SignalOptions{}))
		_, err := b.Wait(t.Context(), id)
		require.ErrorIs(t, err, saga.ErrChanged)
		assert.Empty(t, b.refunds)
	}
}

func TestAnUnreadableValueIsNamed(t *testing.T) {
	for source, name := range map[string]string{"input": "input", "step": `"charge"`, "nested step": `"charge"`,
		"nested result": `"quote@1"`, "signal": `"paid"`} {
		forBothLogs(t, source, func(t *testing.T, log, writer sagalog.Store) {
			id := leaveWaiting(t, writer, source, charged{"a", 70})
			err := deploy(t, log, source, []int{}).resume(t, id)
			require.ErrorIs(t, err, saga.ErrChanged)
			assert.Regexp(t, name+`.* cannot be read as \[\]int: .*cannot unmarshal object`, err.Error())
		})
	}
}

func TestAnUndoThatIsGoneStopsTheCompensation(t *testing.T) {
	forBothLogs(t, "", func(t *testing.T, log, writer sagalog.Store) {
		id := leaveWaiting(t, writer, "step", nil)
		b := deploy(t, log, "step without undo", charged{})
		require.ErrorContains(t, b.resume(t, id), `step "charge" at 1 had an undo`)
		assert.Contains(t, b.logged.String(), "the code does not match the log")
		b = deploy(t, log, "step", charged{})
		require.NoError(t, b.resume(t, id))
		assert.Equal(t, []string{"{a 70}"}, b.refunds)
	})
}

func TestTheResultOfASagaWithARenamedField(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory()})
	flow := saga.Code("order", "1", func(*saga.Context, int) (charged, error) { return charged{"a", 70}, nil })
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	_, err = saga.Code[int, struct{ Cents int }]("order", "1", nil).Result(t.Context(), e, s.ID)
	assert.ErrorIs(t, err, saga.ErrChanged)
}

func TestASignalWhileNoNodeRuns(t *testing.T) {
	for after, want := range map[time.Duration][]string{
		1 * time.Second: {"signal", "timer"}, 3 * time.Second: {"timer", "signal"}, 6 * time.Second: {"timer", "none"},
	} {
		forBothLogs(t, after.String(), func(t *testing.T, log, writer sagalog.Store) {
			var events []string
			race := func(c *saga.Context, _ int) (int, error) {
				g := c.Group()
				g.Go(func(c *saga.Context) error { c.Sleep(2 * time.Second); events = append(events, "timer"); return nil })
				event, err := saga.Await[string](c, "paid", 4*time.Second)
				if errors.Is(err, saga.ErrNoSignal) {
					event = "none"
				}
				events = append(events, event)
				return 0, g.Wait()
			}
			e := openEngine(t, saga.Config{Store: writer})
			id := starter(t, e, 0, race)()
			require.NoError(t, e.Close(t.Context()))
			time.Sleep(after)
			require.NoError(t, e.Signal(t.Context(), id, "paid", "signal", saga.SignalOptions{}))
			time.Sleep(time.Minute)
			b := &build{Engine: openEngine(t, saga.Config{Store: log})}
			starter(t, b.Engine, 0, race)
			require.NoError(t, b.resume(t, id))
			assert.Equal(t, want, events)
		})
	}
}
