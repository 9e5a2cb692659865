package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestARetrySkipsAReplicaWithAnotherDatabaseOnLocalhost(t *testing.T) {
	const name = "jdbc:mysql://localhost:3306/app"
	w := newWorld()
	one := w.rm(t, "stock", "10.0.0.1:1", name)
	two := w.rm(t, "stock", "10.0.0.1:2", name)
	one.Observe(name, ext.Hello{Databases: "one", Servers: "a@60000"})
	two.Observe(name, ext.Hello{Databases: "two", Servers: "b@30000"})
	require.Len(t, w.replicasOf(one, &request{resourceID: name}, nil), 2, "the database may have been restarted")
	one.Observe(name, ext.Hello{Databases: "one", Servers: "a@0"})
	require.Len(t, w.replicasOf(one, &request{resourceID: name}, nil), 1)
}
