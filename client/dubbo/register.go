package dubbo

import (
	"sync/atomic"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/filter"

	"github.com/qiao-tx/qiao/client/carry"
)

// Names of the filters, for dubbo-go's configuration.
const (
	// ConsumerFilter adds the transaction of a call's context to the call.
	ConsumerFilter = "qiao-consumer"
	// ProviderFilter puts the received transaction into the handler's context.
	ProviderFilter = "qiao-provider"
	// ProviderFilters lists dubbo-go's default filters, followed by ProviderFilter. Use it with server.WithFilter,
	// which replaces the default filters.
	ProviderFilters = constant.DefaultServiceFilters + "," + ProviderFilter
)

// Config configures the filters. The zero value has safe defaults.
type Config struct {
	// Policy selects the transactions that a provider joins. A refused call fails with an error that gives the reason.
	// Over triple, its code is INVALID_ARGUMENT.
	carry.Policy
	// AllowRetries lets dubbo-go's clusters retry a call inside a transaction. Set it only if all called methods are
	// idempotent.
	//
	// By default, a call in a transaction is sent once, and its error is final. The first attempt may have done its
	// work, so a retry could do that work twice in one transaction. dubbo-go's default cluster, failover, retries twice
	// after a timeout. Over the protocol dubbo, it retries after any error, including business errors.
	AllowRetries bool
}

// Register registers the filters with dubbo-go under their names, and the action context types with its Hessian codec.
// Use it instead of [Setup] if only some clients and servers are to take part in transactions. Then add ConsumerFilter
// and ProviderFilters to those, and close Qiao yourself.
//
// Call Register when the process starts, before you create a client or server that uses the filters. dubbo-go panics on
// a filter name that it does not know.
//
// The registration applies to the whole process, because dubbo-go offers no other way. A later call of Register
// replaces the Config for clients and servers that are created afterwards.
func Register(cfg Config) {
	s := settings{Config: cfg}
	if earlier := registered.Load(); earlier != nil {
		s.app = earlier.app // A library's call of Register must not turn Setup off.
	}
	register(s)
}

// settings holds the arguments of Register or Setup.
type settings struct {
	Config
	// app is nil unless Setup was called, which applies to all references and services, and to all their calls.
	app *closer
}

// registered holds the latest settings.
var registered atomic.Pointer[settings]

func register(s settings) {
	registered.Store(&s)
	extension.SetFilter(ConsumerFilter, func() filter.Filter {
		return &consumerFilter{cfg: s.Config, replies: replyChecker{strict: s.app != nil}}
	})
	extension.SetFilter(ProviderFilter, func() filter.Filter { return providerFilter{s.Policy} })
	for _, name := range limiters {
		extension.SetFilter(watchedPrefix+name, func() filter.Filter {
			limiter, _ := extension.GetFilter(name)
			return watchedLimiter{Filter: limiter, strict: s.app != nil}
		})
	}
	extension.SetConfigPostProcessor("qiao", chainEditor{})
	registerActionContexts()
}
