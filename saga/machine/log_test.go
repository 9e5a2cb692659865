package machine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/saga/machine"
)

// Batch.In finds out whether a batch was written. It must work for every kind of change, and also if another engine has
// since taken over the instance.
func TestIsABatchInTheLog(t *testing.T) {
	before := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	instance := func(updated time.Time, live bool) *machine.Instance {
		return &machine.Instance{ID: "i", Updated: updated, Live: live}
	}
	open := &machine.Row{ID: "r", Status: machine.Running}
	ended := &machine.Row{ID: "r", Status: machine.Succeeded, Ended: before}
	mine := instance(before, true)
	other := instance(before.Add(time.Second), false)
	log := func(i *machine.Instance, rows ...*machine.Row) *machine.Log {
		return &machine.Log{Instance: i, Rows: rows}
	}
	for name, c := range map[string]struct {
		batch   machine.Batch
		in, out *machine.Log
	}{
		"insert":  {batch: machine.Batch{Insert: mine}, in: log(mine), out: nil},
		"restart": {batch: machine.Batch{Restart: other, Before: before}, in: log(other), out: log(mine)},
		"begun":   {batch: machine.Batch{Guard: mine, Begun: []*machine.Row{open}}, in: log(mine, open), out: log(mine)},
		"done":    {batch: machine.Batch{Guard: mine, Done: []*machine.Row{ended}}, in: log(mine, ended), out: log(mine, open)},
		"again":   {batch: machine.Batch{Guard: mine, Again: []*machine.Row{open}}, in: log(mine, open), out: log(mine, ended)},
		"finish":  {batch: machine.Batch{Finish: instance(before, false)}, in: log(instance(before, false)), out: log(mine)},
		// The ids of retries and compensations are derived from the original row's id, so another engine generates the
		// same ids.
		"a run of another engine":   {batch: machine.Batch{Guard: mine, Begun: []*machine.Row{open}}, in: log(mine, open), out: log(other, open)},
		"the end of another engine": {batch: machine.Batch{Finish: instance(before, false)}, in: log(instance(before, false)), out: log(other)},
	} {
		assert.True(t, c.batch.In(c.in), name)
		assert.False(t, c.batch.In(c.out), name)
	}
}
