// Package client connects an application to the coordinator, the server that tracks global transactions and decides
// whether each one commits or rolls back.
//
// Most services start with the root package, qiao, which opens a client for them. Use this package directly to wait
// for the coordinator at startup.
//
//   - [Open] connects. Call it once in each process.
//   - [Client.TM] returns the transaction manager, which begins, commits and rolls back global transactions.
//   - [Client.RM] returns the connection for resource managers: the databases and TCC actions that take part in a
//     transaction. Pass it to datasource.Open or tcc.Register.
//
// The package's example runs a complete transaction. It begins like this:
//
//	c, err := client.Open(ctx, client.Config{
//		Addresses: []string{"127.0.0.1:8091"}, ApplicationID: "orders",
//	})
//	if err != nil {
//		return err
//	}
//	defer c.Close(context.Background())
//
// If you already have Apache Seata's settings, [FromFile] and [FromCentre] read a [Config] from them.
//
// # Keep the client open
//
// A Client keeps a connection to every coordinator node, reconnects, and retries requests where that is safe. It also
// receives the coordinator's requests to commit or roll back the application's work (phase two). So keep the Client
// open for as long as the process runs.
//
// Give all processes of a service the same Config.ApplicationID. If one process crashes, another can then finish its
// work.
package client
