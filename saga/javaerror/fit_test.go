package javaerror_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// TestFit checks that a shortened error does not exceed the limit, is decoded from the log unchanged, and keeps the
// start of its class name.
func TestFit(t *testing.T) {
	const limit = 10_000
	for name, f := range map[string]*machine.Failure{
		"short":                  {Class: "a.B", Message: "m"},
		"no UTF-8":               {Class: "a.B", Message: "m\xff\x00桥"},
		"just below":             {Class: "a.B", Message: strings.Repeat("m", 9_000)},
		"a long message":         {Class: "a.B", Also: []string{"c.D"}, Message: strings.Repeat("桥🙂\x00", 5_000)},
		"many names":             {Class: "a.B", Also: strings.Split(strings.Repeat("com.example.Name ", 2_000), " "), Message: "m"},
		"long names and message": {Class: strings.Repeat("c", 70_000), Also: []string{strings.Repeat("d", 70_000)}, Message: strings.Repeat("m", 70_000)},
	} {
		got := javaerror.Fit(f, limit)
		text := javaerror.Encode(got)
		assert.LessOrEqual(t, len(text), limit, name)
		assert.Equal(t, got, javaerror.Decode(text), name)
		assert.True(t, strings.HasPrefix(f.Class, got.Class), name)
		assert.NotEmpty(t, got.Message, name)
		if got.Message != strings.ToValidUTF8(f.Message, "\ufffd") {
			assert.Greater(t, len(text), limit-10, "%s: no more is cut than must be", name)
		}
	}
	assert.Nil(t, javaerror.Fit(nil, limit))
}
