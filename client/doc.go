// Package client connects an application to the transaction coordinator.
//
// Call [Open] once for each process. [Client.TM] returns the transaction manager, which runs global transactions.
// Pass [Client.RM] to datasource.Open or tcc.Register, so that a database or an action can take part in them. The
// example shows a complete transaction. [FromFile] and [FromCentre] read a [Config] from Seata's settings.
//
// A Client keeps a connection to every coordinator node, reconnects, and retries requests where that is safe. It
// also receives the coordinator's phase-two requests, which commit or roll back the application's branches. So keep
// it open for as long as the process runs, and give all processes of a service the same Config.ApplicationID: they
// then finish each other's branches after a crash.
package client
