package clip

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestClip(t *testing.T) {
	assert.Equal(t, "a\xff订", Prefix("a\xff订单号", 7))
	assert.Empty(t, Prefix("订单号", -1))
	assert.Equal(t, "a订", Bytes("a\xff订单号", 7))
	assert.Equal(t, "订…", Ellipsis("订单号", 8))
	assert.Equal(t, "订…", EllipsisRunes("订单号", 2))
	for _, whole := range []string{Prefix("订单号", 9), Bytes("订单号", 9), Ellipsis("订单号", 9), EllipsisRunes("订单号", 3)} {
		assert.Equal(t, "订单号", whole)
	}
}
