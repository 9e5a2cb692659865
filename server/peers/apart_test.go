package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

func TestARetrySkipsAReplicaWithAnotherDatabase(t *testing.T) {
	const name = "jdbc:mysql://db:3306/app"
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

// Each of two Kubernetes namespaces has a service and a database, under the same names.
func TestARollbackAvoidsAnotherDatabaseOfTheSameName(t *testing.T) {
	const name = "jdbc:mysql://db:3306/app"
	for _, application := range []string{"stock", "billing"} {
		w := newWorld()
		chosen := func() *Channel { return w.choose(name, "stock:10.0.0.1:1", txn.AnyApplication) }
		live := w.rm(t, "stock", "10.0.0.1:1", name)
		test := w.rm(t, application, "10.0.1.1:1", name)
		live.Observe(name, ext.Hello{Databases: "live", Servers: "a@60000"})
		test.Observe(name, ext.Hello{Databases: "test", Servers: "b@30000"})
		live.Observe(name, ext.Hello{Databases: "live", Servers: "a@0"})
		live.Close()
		require.Nil(t, chosen(), application)

		restarted := w.rm(t, "stock", "10.0.0.2:1", name)
		require.Same(t, restarted, chosen(), application)
	}
}

func TestARollbackFollowsAFailover(t *testing.T) {
	const name = "jdbc:mysql://db:3306/app"
	w := newWorld()
	before := w.rm(t, "stock", "10.0.0.1:1", name)
	after := w.rm(t, "stock", "10.0.0.2:1", name)
	before.Observe(name, ext.Hello{Databases: "old", Servers: "a@60000"})
	after.Observe(name, ext.Hello{Databases: "promoted", Servers: "b@0"})
	before.Close()
	require.Same(t, after, w.choose(name, "stock:10.0.0.1:1", txn.AnyApplication))
}
