package connbudget

import "github.com/qiao-tx/qiao/datasource/schema"

// maxConnectionsQueries holds each dialect's query for the server's connection limit. A database that is not listed has
// no server, and needs no budget.
var maxConnectionsQueries = map[schema.Dialect]string{
	schema.MySQL:      "SELECT @@max_connections",
	schema.PostgreSQL: "SHOW max_connections",
}
