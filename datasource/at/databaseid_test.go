package at_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// A database has the same ID under every resource ID, so that two names for one database can be detected.
func TestADatabaseIsKnownWhateverItsName(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		id := e.connector.Resource().DatabaseID()
		if e.dialect == schema.SQLite {
			require.Empty(t, id, "its name has an id")
			return
		}
		require.NotEmpty(t, id)
		other := e.reopen(settings{config: func(c *at.Config) { c.ResourceID = "jdbc:mysql://another:3306/name" }})
		require.Equal(t, id, other.connector.Resource().DatabaseID())
	})
}
