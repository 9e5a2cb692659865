// Package connbudget limits the internal connections that all data sources of a process keep to one database server.
//
// Besides the application's pool, each data source has small internal pools, for phase two and for reads outside of a
// transaction. An application with a data source for each of 500 tenants would fill the server with these connections.
// So once a server has more than eight data sources, their pools share one limit, the budget. A pool that needs a
// connection at the limit closes the idle connections of another data source's least recently used pool. If no
// connection is idle, it waits.
//
// A data source never closes or waits for its own connections, and the budget is consulted only when a connection is
// opened. So a single busy data source is as fast as it would be without the budget.
//
// Connections are not wrapped, because that would hide the optional interfaces of their drivers. The budget therefore
// does not see when a connection is released. It counts connections with sql.DB.Stats, and the first waiter in each
// queue polls.
//
// Start with [Join] and [Account.OpenPool]. server.go has the admission logic.
package connbudget
