package native_test

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/native"
)

func loadCaptured(tb testing.TB) []codectest.Captured {
	return codectest.LoadCaptured(tb, "../testdata", 1)
}

// This test fails if a field is read in the wrong order, with the wrong width or at the wrong offset, or if it is
// written differently than in Java.
func TestCapturedBodiesDecodeAsInJavaAndEncodeBack(t *testing.T) {
	for _, c := range loadCaptured(t) {
		t.Run(c.Name, func(t *testing.T) {
			m, err := native.Decode(c.Body)
			require.NoError(t, err)
			codectest.Compare(t, c.Decoded, m)
			body, err := native.Append(nil, m)
			require.NoError(t, err)
			assert.Equal(t, hex.EncodeToString(c.Body), hex.EncodeToString(body))
		})
	}
}
