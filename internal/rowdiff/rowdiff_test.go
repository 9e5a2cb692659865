package rowdiff

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStoredForm(t *testing.T) {
	file, err := os.ReadFile("testdata/v1.txt")
	require.NoError(t, err)
	message := strings.TrimSpace(string(file))
	text, report := Split(message)
	d := Decode(report)
	require.Equal(t, "the rows were changed\nby others", text)
	require.Equal(t, "桥🌉", d.Rows[0].Table)
	require.Equal(t, message, Message(&Error{errors.New(text), *d}))

	for n := range len(message) { // a coordinator of an earlier release may truncate the message
		_, report := Split(message[:n])
		require.Nil(t, Decode(report), n)
	}
}
