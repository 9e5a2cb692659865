// Package dubbo passes a global transaction from a consumer to a provider over dubbo-go, so that the provider's changes
// commit or roll back with the consumer's. It supports the protocols dubbo (Hessian2) and triple, with unary calls and
// streams. It needs dubbo-go 3.3.2 or later.
//
// Call [Setup] when the process starts. It applies to every client and server that you create afterwards:
//
//	q, err := qiao.Connect(ctx, "orders", "127.0.0.1:8091")
//	qiaodubbo.Setup(q)
//	ins, err := dubbo.NewInstance(dubbo.WithName("orders"), …)
//
// A call inside a transaction goes to another provider only if its handler has certainly not run, because a retry could
// otherwise do the work twice: see Config.AllowRetries. If a call outside of a transaction is retried, and its handler
// begins one, only one attempt commits. [Try] serves a TCC action to Java consumers.
//
// The attachments are the same as in Seata's Java filter (dubbo-filter-seata of the Dubbo project), so either end may
// be a Java service. This package is a separate Go module, because dubbo-go has many dependencies. docs/dubbo.md is the
// guide.
package dubbo
