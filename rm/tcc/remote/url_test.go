package remote

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestInvalidURLsHidePasswords(t *testing.T) {
	for _, text := range []string{
		"htp://app:secret@stock/try", "app:secret@stock/try", "http://app:secret@/try",
		"http://app:secret@stock:port/try", "http://app:secret/1@stock/try",
	} {
		_, err := parseTargetURL(text)
		require.ErrorContains(t, err, "/try")
		assert.NotContains(t, err.Error(), "secret")
	}
}
