package ext

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestAFailedCallKeepsItsParts(t *testing.T) {
	name, target, took, ok := DescribeFailedCall("POST stock/取 100%", "[::1]:80", 1500*time.Microsecond).Parse()
	require.True(t, ok)
	assert.Equal(t, []any{"POST stock/取 100%", "[::1]:80", time.Millisecond}, []any{name, target, took})
}

func TestAFailedCallHasNoCredentials(t *testing.T) {
	for target, want := range map[string]string{
		"dns:///stock:80": "dns:///stock:80", "consul://ann:secret@host/stock?token=secret": "host/stock",
		"consul://ann:sec?ret@host/stock": "", "consul://host/stock?token=sec@ret": "",
	} {
		_, got, _, _ := DescribeFailedCall("take", target, 0).Parse()
		assert.Equal(t, want, got)
	}
}

func TestAFailedCallIsCheckedBeforeItIsStored(t *testing.T) {
	for _, malformed := range []FailedCall{"", "1 take", "-1 take stock", "1  stock", "1 %zz stock", "99999999999 take stock"} {
		assert.Empty(t, malformed.Checked(), malformed)
	}
	assert.Equal(t, FailedCall("1 take stock"), FailedCall("1 take stock from-a-later-release").Checked())
	assert.Less(t, len(FailedCall("1 "+strings.Repeat("x", 1<<20)+" "+strings.Repeat("y", 1<<20)).Checked()), 300)
	rapid.Check(t, func(t *rapid.T) {
		checked := FailedCall("7 " + rapid.String().Draw(t, "name") + " " + rapid.String().Draw(t, "target")).Checked()
		assert.Equal(t, checked, checked.Checked())
	})
}
