package api

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/server/operator"
)

func TestNextWithDigits(t *testing.T) {
	for _, test := range []struct {
		after  int64
		digits string
		want   int64
	}{
		{0, "46", 46}, {46, "46", 460}, {465, "46", 466}, {469, "46", 4600}, {5000, "46", 46000},
		{math.MaxInt64, "9", 0}, {math.MaxInt64 - 1, "9223372036854775807", math.MaxInt64}, {1 << 62, "1", 0},
		{0, "0", 0}, {0, "007", 0}, {0, "x", 0}, {0, "99999999999999999999", 0},
	} {
		require.Equal(t, test.want, nextWithDigits(test.after, test.digits), "%d %s", test.after, test.digits)
	}
	rapid.Check(t, func(t *rapid.T) { // compare with a linear search
		after := rapid.Int64Range(0, 3000).Draw(t, "after")
		digits := strconv.Itoa(rapid.IntRange(1, 400).Draw(t, "digits"))
		want := after + 1
		for !strings.HasPrefix(strconv.FormatInt(want, 10), digits) {
			want++
		}
		require.Equal(t, want, nextWithDigits(after, digits))
	})
}

func TestDigitsOf(t *testing.T) {
	for prefix, want := range map[string]string{
		"": "", "10.0.0.1": "", "10.0.0.1:80": "", "10.0.0.1:8091:": "", "10.0.0.1:8091:46": "46", "[::1]:80": "", "[::1]:8091:46": "46", "[::": "",
	} {
		require.Equal(t, want, idDigitsOf(prefix), prefix)
	}
}

// A search by XID prefix finds the matching transactions, and skips the id ranges between them.
func TestTransactionsByTheBeginningOfTheirIDs(t *testing.T) {
	w := newWorld(t)
	var want []string
	for _, id := range []int64{99, 4, 47, 100, 460, 469, 470, 4600, 5000, 46000} {
		w.ids = id - 1
		if x := w.begin(nil); strings.HasPrefix(strconv.FormatInt(id, 10), "46") {
			want = append(want, x)
		}
	}
	for limit := range 4 {
		f := operator.Filter{XID: node + ":46", Limit: limit}
		have := []string(nil)
		for {
			page, err := w.Transactions(t.Context(), f)
			require.NoError(t, err)
			have = append(have, xids(page)...)
			f.Cursor = page.Next
			if f.Cursor == "" {
				break
			}
		}
		require.Equal(t, want, have)
	}
}
