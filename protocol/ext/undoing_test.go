package ext

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestUndoingMisses(t *testing.T) {
	for _, c := range []struct {
		covered, known string
		want           bool
	}{
		{"", "42 a:1", false},
		{"42", "42 a:0 ?1.", false},
		{"42", "42 a:1", true},
		{"42 a:2 b:1", "42 a:1", false},
		{"42 a:1 b:5", "42 a:2", true},
		{"42 b:1", "42 a:1", true},
		{"42 a:1 +1:b", "42 a:1 b:1", false},
		{"42 a:1 b:1", "42 a:1 +1:b", false},
		{"42 a:1 b:1", "42 a:1 +2:n", true},
	} {
		known, ok := ParseReceipt(c.known)
		require.True(t, ok)
		assert.Equal(t, c.want, Undoing{Branches: c.covered}.Misses(known), "%+v", c)
	}
}
