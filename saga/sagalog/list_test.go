package sagalog_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// With a coordinator, a saga's id is an XID, and XIDs have no order.
func TestListBeginsWithTheNewestSagaWhateverItsID(t *testing.T) {
	type listingStore interface {
		sagalog.Store
		sagalog.Lister
	}
	check := func(t *testing.T, s listingStore) {
		const count = 130 // more than the first page
		var want, got []string
		for n := range count {
			group := n / 3 // The sagas of a group start in the same millisecond.
			i := instance(fmt.Sprintf("%02d-%d", group*17%count, 2-n%3))
			i.Started = began.Add(-time.Duration(group) * time.Millisecond)
			require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
			want = append(want, i.ID)
		}
		for summary, err := range s.List(t.Context(), sagalog.Filter{}) {
			require.NoError(t, err)
			got = append(got, summary.ID)
		}
		assert.Equal(t, want, got)
	}
	t.Run("memory", func(t *testing.T) { check(t, sagalog.NewMemory()) })
	for name, database := range databases() {
		t.Run(name, func(t *testing.T) { check(t, join(t, sagalog.Config{DB: database(t), Lease: time.Hour})) })
	}
}
