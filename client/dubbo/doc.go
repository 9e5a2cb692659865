// Package dubbo carries a global transaction over dubbo-go: over the protocols
// dubbo (Hessian2) and triple, in single calls and in streams, between Go and
// Java services.
//
// Call [Register] when the process starts. Then add [ConsumerFilter] to each client and [ProviderFilters] to each
// server. [Try] serves a TCC action over Dubbo. By default, a call inside a transaction is not retried: see
// Config.AllowRetries.
//
//	dubbo.Register(dubbo.Config{})
//	cli, err := client.NewClient(client.WithClientFilter(dubbo.ConsumerFilter))
//	err = srv.RegisterService(handler, server.WithFilter(dubbo.ProviderFilters))
//
// The attachments are those of Java Seata's filter (dubbo-filter-seata of the Dubbo project), so Java services join
// as well. It is a module of its own, since dubbo-go is heavy. docs/dubbo.md has the details and the pitfalls of
// dubbo-go.
package dubbo
