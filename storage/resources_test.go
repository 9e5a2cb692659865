package storage

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

func TestUnknownResourcesMayBeAny(t *testing.T) {
	const secret = "app:secret@tcp(db:3306)/shop"
	branches := []Branch{{ResourceID: "orders"}, {ResourceID: secret}}
	l := Labels("").WithResources(branches)
	require.False(t, l.MayHaveResource("stock"))
	require.False(t, Labels("").WithResources(nil).MayHaveResource("stock"))
	for limit := range len(l) + 1 { // A limit of 0 leaves no label, as in a record of an earlier release.
		for _, id := range []string{"orders", secret, protocol.HideCredentials(secret)} {
			require.True(t, l.Truncate(limit).MayHaveResource(id), "%s in %d bytes", id, limit)
		}
	}
	for i := range 100 {
		branches = append(branches, Branch{ResourceID: fmt.Sprint(i)})
	}
	require.True(t, Labels("").WithResources(branches).MayHaveResource("99"))
}
