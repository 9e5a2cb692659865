// Package dubbo passes a global transaction from a consumer to a provider over dubbo-go, so that the provider's changes
// commit or roll back with the consumer's. It supports the protocols dubbo (Hessian2) and triple, with unary calls and
// streams.
//
// Call [Register] when the process starts. Then add [ConsumerFilter] to each client, and [ProviderFilters] to each
// server:
//
//	dubbo.Register(dubbo.Config{})
//	cli, err := client.NewClient(client.WithClientFilter(dubbo.ConsumerFilter))
//	err = srv.RegisterService(handler, server.WithFilter(dubbo.ProviderFilters))
//
// By default, a call inside a transaction is not retried, because a retry could do the work twice: see
// Config.AllowRetries. [Try] serves a TCC action over Dubbo.
//
// The attachments are the same as in Seata's Java filter (dubbo-filter-seata of the Dubbo project), so either end may
// be a Java service. This package is a separate Go module, because dubbo-go has many dependencies. docs/dubbo.md has
// the details, and the pitfalls of dubbo-go.
package dubbo
