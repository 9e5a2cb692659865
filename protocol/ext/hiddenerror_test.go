package ext

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestEncodingOfAHiddenError(t *testing.T) {
	assert.Equal(t, "42 zz:1", HiddenError{}.AppendTo("42 zz:1"))
	assert.Equal(t, "42, 42 threw SoldOut", HiddenError{Exception: "SoldOut"}.AppendTo("42"))
	assert.Equal(t, "42 zz:1, 42 threw SoldOut POST+stock%2Ftake%2C", HiddenError{Exception: "SoldOut", Call: "POST stock/take,"}.AppendTo("42 zz:1"))
	assert.Equal(t, "42, 42 threw "+strings.Repeat("%E6%A1%A5", 100), HiddenError{Exception: strings.Repeat("桥", 101)}.AppendTo("42"))
}

func TestParsingOfAHiddenError(t *testing.T) {
	for text, want := range map[string]HiddenError{
		"42 threw SoldOut":                         {Exception: "SoldOut"},
		" 42 threw SoldOut POST+stock%2Ftake more": {Exception: "SoldOut", Call: "POST stock/take"},
		"42 threw 100%":                            {Exception: "100%"},
		"42 threw " + strings.Repeat("x", 101):     {Exception: strings.Repeat("x", 100)},
		"43 threw SoldOut":                         {},
		"42 threw":                                 {},
		"42 waited":                                {},
		"42 zz:1 yy:2":                             {},
		"":                                         {},
	} {
		got, ok := ParseHiddenError(text, 42)
		assert.Equal(t, want, got, text)
		assert.Equal(t, want != HiddenError{}, ok, text)
	}
}
