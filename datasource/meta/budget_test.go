package meta

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestEndlessDDLCausesFewScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scans := 0
		s := &indicator{costly: true, acceptedDigests: []string{"first"}, verify: func(context.Context, Queryer, *schema.Table) (bool, error) {
			scans++
			time.Sleep(time.Second)
			return true, nil
		}}
		require.NoError(t, (&watch{indicators: []*indicator{s}}).start(t.Context(), nil, make([]budget, 1)))
		for i := range 1000 {
			time.Sleep(time.Second)
			same, err := s.check(t.Context(), nil, observation{at: time.Now()}, strconv.Itoa(i))
			require.NoError(t, err)
			require.True(t, same)
		}
		assert.InDelta(t, 15, scans, 1, "five at first, then one in a hundred seconds")
	})
}
