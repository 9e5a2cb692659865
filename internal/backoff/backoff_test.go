package backoff

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestDelay(t *testing.T) {
	for n, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 3: 24, 4: 47, 62: 47, math.MaxInt: 47} {
		assert.Equal(t, want, Delay(n, 3, 47), n)
	}
	assert.EqualValues(t, math.MaxInt64, Delay(40, time.Second, math.MaxInt64), "it does not overflow")
}
