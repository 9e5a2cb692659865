package replica

import (
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

func TestCallbacksRunInParallelAndInOrderForEachTransaction(t *testing.T) {
	const transactions, steps = 100, 3
	var got, want [transactions][]error
	var first sync.Once
	overtaken := make(chan struct{})
	f := &Flight{machine: NewMachine(nil)}
	for i := range transactions * steps {
		x, result := i%transactions, fmt.Errorf("result %d", i)
		r, err := newRequest(nil, &storage.Batch{XID: strconv.Itoa(x)}, func(err error) {
			if i == 0 {
				<-overtaken
			}
			first.Do(func() { close(overtaken) })
			got[x] = append(got[x], err)
		})
		require.NoError(t, err)
		f.requests, f.results, want[x] = append(f.requests, r), append(f.results, result), append(want[x], result)
	}
	f.completeOn(4)
	require.Equal(t, want, got)
}
