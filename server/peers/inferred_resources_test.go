package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

func TestWhoNamesNoResourcesIsAskedLast(t *testing.T) {
	w := newWorld()
	who := &protocol.Identity{Version: "1.1.0", ApplicationID: "app"}
	near := w.open("10.0.0.1:2")
	far := w.open("10.0.0.2:2")
	for _, c := range []*Channel{far, near} {
		require.NoError(t, c.RegisterUnnamed(who))
		require.NoError(t, c.RegisterUnnamed(who))
	}
	const branch = "app:10.0.0.1:1"
	require.Same(t, near, w.choose("db", branch, txn.SameApplication))
	require.Same(t, far, w.choose("db", branch, txn.SameApplication, near))
	require.Nil(t, w.choose("db", "other:10.0.0.1:1", txn.AnyApplication), "of another application nobody knows what it has")
	require.True(t, far.Prove(protocol.TypeAT, "db"))
	require.False(t, far.Prove(protocol.TypeAT, "db"))
	require.Same(t, far, w.choose("db", branch, txn.SameApplication), "it is known to have the resource")
	far.Close()
	require.Same(t, near, w.choose("db", branch, txn.SameApplication))
	near.Close()
	require.Nil(t, w.choose("db", branch, txn.SameApplication))
	require.Empty(t, w.unnamed)
	require.ErrorIs(t, near.RegisterUnnamed(who), ErrEnded)
}

// A late request about a resource that the client has unregistered does not register the resource again.
func TestNothingIsProvedOfWhoWithdrawsResources(t *testing.T) {
	w := newWorld()
	c := w.open("10.0.0.1:1")
	_, err := c.RegisterRM(&protocol.Identity{ApplicationID: "app"}, "db,credit", false)
	require.NoError(t, err)
	c.Unregister("db")
	require.False(t, c.Prove(protocol.TypeAT, "db"))
	require.Equal(t, []string{"credit"}, c.Resources())
}

// Up to Seata 2.0, the Java consumer of a TCC service registers its branches. The consumer cannot confirm them, because
// only the provider has the action.
func TestABranchProvesNothingOfWhoNamesItsResources(t *testing.T) {
	w := newWorld()
	consumer := w.rm(t, "shop", "10.0.0.1:1", "db")
	provider := w.rm(t, "shop", "10.0.0.2:1", "db,reserve")
	require.False(t, consumer.Prove(protocol.TypeTCC, "reserve"))
	require.Same(t, provider, w.choose("reserve", consumer.Identity().ClientID, txn.SameApplication))
}

// A Java client registers its resources as a comma-separated list, which splits an ID that contains a comma. Its
// branches use the whole ID.
func TestAResourceWithACommaIsProved(t *testing.T) {
	const hosts = "jdbc:mysql://a:3306,b:3306/shop"
	w := newWorld()
	c := w.rm(t, "shop", "10.0.0.1:1", hosts)
	require.True(t, c.Prove(protocol.TypeXA, hosts))
	require.Same(t, c, w.choose(hosts, c.Identity().ClientID, txn.SameApplication))
}

// A resource ID with a comma must also be found by its parts. Another node announces the ID in a comma-separated list,
// and a client that has just reconnected has not used the whole ID yet.
func TestAResourceWithACommaIsKnownByItsParts(t *testing.T) {
	const hosts = "jdbc:mysql://a:3306,b:3306/shop"
	w := newWorld()
	w.rm(t, "shop", "10.0.0.1:2", "jdbc:mysql://a:3306,b:3306/other")
	require.Nil(t, w.choose(hosts, "shop:10.0.0.1:1", txn.SameApplication))
	c := w.remote(t, "b", "shop", "10.0.0.2:1", hosts)
	require.Same(t, c, w.choose(hosts, "shop:10.0.0.1:1", txn.SameApplication))
	require.Nil(t, w.choose(hosts, "stock:10.0.0.1:1", txn.SameApplication))
}

func TestTheProviderOfAnAction(t *testing.T) {
	w := newWorld()
	consumer := w.rm(t, "web", "10.0.0.1:1", "db")
	colleague := w.rm(t, "stock", "10.0.0.2:1", "db")
	const itself = "web:10.0.0.1:1"
	require.Equal(t, itself, consumer.Provider("reserve"), "nobody has it")
	provider := w.rm(t, "stock", "10.0.0.3:1", "reserve")
	require.Equal(t, provider.Identity().ClientID, consumer.Provider("reserve"))
	require.Equal(t, colleague.Identity().ClientID, colleague.Provider("reserve"), "its own application has it")
	w.rm(t, "stock", "10.0.0.4:1", "reserve")
	require.Equal(t, "stock", ApplicationOf(consumer.Provider("reserve")))

	namesake := w.rm(t, "hotel", "10.0.0.5:1", "reserve")
	require.Equal(t, itself, consumer.Provider("reserve"), "the wrong one of two would confirm what it has not tried")
	namesake.Close()
	require.NoError(t, w.open("10.0.0.6:1").RegisterUnnamed(&protocol.Identity{ApplicationID: "web"}))
	require.Equal(t, itself, consumer.Provider("reserve"), "a process of its own application may have it")
}
