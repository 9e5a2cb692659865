package client_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// tenant is a resource that reports the identity of its database.
type tenant struct{ idleResource }

func (r tenant) DatabaseID() string { return strings.Repeat("d", 100) + r.id }

// The coordinator needs each database's identity, so that locks conflict even if they use different resource ids for
// one database.
func TestANewConnectionDescribesEveryDatabaseOfManyTenants(t *testing.T) {
	t.Parallel()
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	want := map[string]string{}
	for i := range 600 {
		r := tenant{idleResource{id: fmt.Sprint("tenant-", i)}}
		require.NoError(t, c.RM().RegisterResource(t.Context(), r))
		want[r.id] = r.DatabaseID()
	}
	tc.forget()
	tc.hangUp()

	described := map[string]string{}
	require.Eventually(t, func() bool {
		for _, r := range requests[*protocol.RegisterRM](tc) {
			databases := strings.Split(ext.ParseHello(r.Head).Databases, ",")
			for i, id := range strings.Split(r.Message.(*protocol.RegisterRM).ResourceIDs, ",") {
				described[id] = databases[min(i, len(databases)-1)]
			}
		}
		return len(described) == len(want)
	}, eventTimeout, time.Millisecond)
	assert.Equal(t, want, described)
}
