package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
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

func TestADeadReplicasRollbackWaitsForItsDatabaseOnLocalhost(t *testing.T) {
	for _, address := range []string{"10.0.0.1:2", "10.0.0.2:1"} {
		w := newWorld()
		chosen := func() *Channel { return w.choose(localDatabase, "stock:10.0.0.1:1", txn.AnyApplication) }
		one := w.rm(t, "stock", "10.0.0.1:1", localDatabase)
		two := w.rm(t, "stock", address, localDatabase)
		one.Observe(localDatabase, ext.Hello{Databases: "one", Servers: "a@60000"})
		two.Observe(localDatabase, ext.Hello{Databases: "two", Servers: "b@30000"})
		one.Observe(localDatabase, ext.Hello{Databases: "one", Servers: "a@0"})
		one.Close()
		require.Nil(t, chosen())

		restarted := w.rm(t, "stock", "10.0.0.1:3", localDatabase)
		require.Same(t, restarted, chosen())
		restarted.Close()
		two.Observe(localDatabase, ext.Hello{Databases: "one", Servers: "a@0"})
		require.Same(t, two, chosen(), "its proxy has followed a failover")
	}
}
