package peers

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestANewProcessOnAnotherServerIsReported(t *testing.T) {
	const shared, local = "jdbc:mysql://db:3306/shop", "jdbc:mysql://localhost:3306/shop"
	w := newWorld()
	for _, step := range []struct {
		why, application, address, resource, servers string
		reports                                      int
	}{
		{"the first", "stock", "10.0.0.1:1", shared, "a@0", 0},
		{"a restart", "stock", "10.0.0.2:1", shared, "a@0", 0},
		{"no identity", "stock", "10.0.0.2:2", shared, "", 0},
		{"nonsense", "stock", "10.0.0.2:3", shared, "b@-5,c@0", 0},
		{"a namesake", "billing", "10.0.0.3:1", shared, "c@0", 0},
		{"a promotion", "stock", "10.0.0.4:1", shared, "b@0", 1},
		{"an idle process reconnects", "stock", "10.0.0.1:2", shared, "a@3600000", 0},
		{"a fail-back", "stock", "10.0.0.4:2", shared, "a@0", 1},
		{"the service has reported it", "stock", "10.0.0.4:3", shared, "b@0@1", 0},
		{"the files are known", "stock", "10.0.0.4:4", shared, "b@0@@f", 0},
		{"a restart with another id", "stock", "10.0.0.4:5", shared, "g@0@@f", 0},
		{"other files", "stock", "10.0.0.4:6", shared, "h@0@@i", 1},
		{"other files, reported", "stock", "10.0.0.4:7", shared, "j@0@1@k", 0},
		{"one machine", "stock", "10.0.0.1:3", local, "d@0", 0},
		{"another machine", "stock", "10.0.0.2:4", local, "e@0", 0},
	} {
		c := w.rm(t, step.application, step.address, step.resource)
		require.Len(t, c.Observe(step.resource, ext.Hello{Servers: step.servers}), step.reports, step.why)
		c.Close()
	}
}

func TestTheNodesOfAClusterAreOneDatabase(t *testing.T) {
	const first, second, other = "jdbc:mysql://n1:3306/shop", "jdbc:mysql://n2:3306/shop", "jdbc:mysql://n3:3306/shop"
	w := newWorld()
	observe := func(resource, database, cluster string) []ext.Hazard {
		return w.rm(t, "stock", "10.0.0.1:1", resource).Observe(resource, ext.Hello{Databases: database, Servers: "@0@@@" + cluster})
	}
	require.Empty(t, observe(first, "a", "x"))
	require.Empty(t, observe(other, "c", "y"))
	require.Len(t, observe(second, "b", "x"), 1)
	require.Empty(t, observe(second, "a", "x"), "the pair is known")
	require.Equal(t, []string{second}, w.Aliases(first))
	require.Equal(t, []Double{{[2]string{first, second}, [2]string{"stock", "stock"}, true}}, w.Doubles())
}

func TestSearchPathsArePairedByTheTablesThatTheyUse(t *testing.T) {
	w := newWorld()
	locate := func(resource, catalog string) {
		w.rm(t, "stock", "10.0.0.1:1", resource).Observe(resource, ext.Hello{Databases: resource + catalog, Servers: "s@0@@@@" + catalog})
	}
	locate("north", "shop")
	locate("south", "shop")
	locate("west", "before a restart")
	locate("elsewhere", "another")
	for _, step := range []struct {
		why, resource, lockKey string
		writes                 bool
		hazards                int
	}{
		{"its own tables", "north", "north.sale:1;qiao_outbox:a", true, 0},
		{"another tenant's", "south", "south.sale:1;qiao_outbox:b", true, 0},
		{"a reader", "north", "price:1", false, 0},
		{"another reader", "south", "price:1", false, 0},
		{"another database", "elsewhere", "price:1", true, 0},
		{"the readers' table changes", "south", "south.sale:2;price:7", true, 1},
		{"the pair is known", "north", "price:7;south.sale:1", true, 0},
		{"it seems to be another database", "west", "price:1", true, 0},
	} {
		require.Len(t, w.NoteTables(step.resource, step.lockKey, step.writes), step.hazards, step.why)
	}
	require.Equal(t, []string{"south"}, w.Aliases("north"))
	locate("west", "shop")
	require.Len(t, w.NoteTables("west", "price:1", true), 1)
	require.Equal(t, []string{"north", "south"}, w.Aliases("west"))
	require.Empty(t, w.Aliases("elsewhere"))
}

func TestNamesakesAreDatabasesThatExistAtTheSameTime(t *testing.T) {
	const name = "jdbc:postgresql://db:5432/app"
	for _, c := range []struct {
		why, first, second string
		namesakes          bool
	}{
		{"two servers of MySQL", "a@%d", "b@%d", true},
		{"two databases of PostgreSQL", "a@%d@@@@x", "a@%d@@@@y", true},
		{"two clusters", "@%d@@@x", "@%d@@@y", true},
		{"two schemas", "a@%d@@@@x", "a@%d@@@@x", false},
		{"two nodes of a cluster", "@%d@@@x", "@%d@@@x", false},
		{"PostgreSQL without a catalog", "a@%d", "a@%d@@@@x", false},
		{"a distributed database", "@%d", "@%d", false},
	} {
		w := newWorld()
		one := w.rm(t, "stock", "10.0.0.1:1", name)
		two := w.rm(t, "billing", "10.0.0.2:1", name)
		one.Observe(name, ext.Hello{Databases: "one", Servers: fmt.Sprintf(c.first, 60_000)})
		two.Observe(name, ext.Hello{Databases: "two", Servers: fmt.Sprintf(c.second, 30_000)})
		require.Empty(t, w.Namesakes(), "%s: the first may have been replaced", c.why)
		one.Observe(name, ext.Hello{Databases: "one", Servers: fmt.Sprintf(c.first, 0)})
		require.Equal(t, c.namesakes, len(w.Namesakes()) == 1, c.why)
		one.Observe(name, ext.Hello{Databases: "two", Servers: fmt.Sprintf(c.second, 0)})
		require.Empty(t, w.Namesakes(), "%s: it has followed a fail-over", c.why)
	}
}
