package saga_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// local is a Store that keeps times as Seata's tables do: as local times without a time zone.
type local struct {
	sagalog.Store
	zone *time.Location
}

func (l local) Location() *time.Location { return l.zone }

func (l local) Load(ctx context.Context, id string) (*machine.Log, error) {
	log, err := l.Store.Load(ctx, id)
	if err == nil {
		for _, r := range log.Rows {
			t := r.Started.In(l.zone)
			r.Started = time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), l.zone).UTC()
		}
	}
	return log, err
}

// TestTheEndOfSummerTime checks that the states that ran after the clocks were set back are undone first.
func TestTheEndOfSummerTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		berlin, err := time.LoadLocation("Europe/Berlin")
		require.NoError(t, err)
		time.Sleep(time.Until(time.Date(2000, 10, 29, 0, 59, 0, 0, time.UTC))) // a minute before the clocks are set back
		e := openEngine(t, saga.Config{Store: local{sagalog.NewMemory(), berlin}, Logger: quiet()})
		var undone []string
		require.NoError(t, e.Func("s", "do", func() { time.Sleep(40 * time.Second) }))
		require.NoError(t, e.Func("s", "undo", func(state string) { undone = append(undone, state) }))
		define(t, e, `{"Name": "night", "StartState": "A", "States": {
		  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "CompensateState": "UA", "Next": "B"},
		  "B": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "CompensateState": "UB", "Next": "C"},
		  "C": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "CompensateState": "UC", "Next": "D"},
		  "D": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "CompensateState": "UD"},
		  "UA": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["A"]},
		  "UB": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["B"]},
		  "UC": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["C"]},
		  "UD": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["D"]}}}`)
		ended, err := e.Start(t.Context(), "night", nil, saga.StartOptions{})
		require.NoError(t, err)
		_, err = e.Compensate(t.Context(), ended.ID, nil)
		require.NoError(t, err)
		assert.Equal(t, []string{"D", "C", "B", "A"}, undone)
	})
}
