package peers

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// The error distinguishes a service that is connected but uses a new resource ID from a service that is not connected.
func TestARenamedResourceIsRecognized(t *testing.T) {
	w := newWorld()
	w.rm(t, "order", "10.0.0.1:4000", "jdbc:mysql://localhost:3306/shop,pay")
	w.rm(t, "trip", "10.0.0.2:4000", "trip#new")
	for _, c := range []struct{ resource, client, serves string }{
		{"jdbc:mysql://127.0.0.1:3306/shop", "order:10.0.0.1:1", "order is connected and serves jdbc:mysql://localhost:3306/shop: if"},
		{"refund", "order:10.0.0.1:1", "order is connected and serves pay: if"},
		{"trip#old", "", "trip is connected and serves trip#new: if"},
		{"jdbc:postgresql://db/shop", "order:10.0.0.1:1", ""},
		{"jdbc:mysql://127.0.0.1:3306/shop", "stock:10.0.0.1:1", ""},
	} {
		err := make(chan error, 1)
		w.Send(c.resource, c.client, txn.SameApplication, &protocol.BranchCommit{}, time.Second, func(_ protocol.Message, why error) { err <- why })
		why := <-err
		require.ErrorIs(t, why, ErrNoChannel)
		require.ErrorContains(t, why, c.serves)
		require.Equal(t, c.serves != "", strings.Contains(why.Error(), "is connected"), why)
	}
}
