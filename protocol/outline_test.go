package protocol

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnOutlineFitsOrIsLeftOut(t *testing.T) {
	o := SagaOutline{States: []string{"付款 <\"&>", "Refund"}, Next: [][]int{{}, {}}, Undo: []int{1, -1}}
	got, ok := ParseSagaOutline(o.ApplicationData())
	require.True(t, ok)
	require.Equal(t, o, got)
	o.States[0] = strings.Repeat("x", maxOutlineBytes)
	require.Empty(t, o.ApplicationData())
	for _, data := range []string{"", "{}", "[", `{"qiao::saga":{}}`, `{"qiao::saga":{"states":["a"],"next":[[1]],"undo":[-1]}}`, `{"qiao::saga":{"states":["a"],"next":[[]],"undo":[-2]}}`} {
		_, ok := ParseSagaOutline(data)
		require.False(t, ok, data)
	}
}
