package dubbo

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// App is the part of *qiao.App that Setup needs. A *client.Client has it too.
type App interface {
	Close(context.Context) error
}

// Setup makes every Dubbo client and server of the process take part in global transactions. Call it once, before
// dubbo.NewInstance or dubbo.Load:
//
//	q, err := qiao.Connect(ctx, "orders", "127.0.0.1:8091")
//	qiaodubbo.Setup(q)
//	ins, err := dubbo.NewInstance(dubbo.WithName("orders"), …)
//
// Setup adds Qiao's filters after dubbo-go's default filters and your own. A call that a rate limit or a shutdown
// rejects then fails, also outside of transactions, where dubbo-go would return an empty success.
//
// At SIGTERM, dubbo-go ends the process without waiting for deferred calls. So Setup closes app during dubbo-go's
// shutdown: after the servers have stopped accepting calls, and while the clients can still make them.
func Setup(app App) { SetupWith(app, Config{}) }

// SetupWith is like [Setup], with further settings.
func SetupWith(app App, cfg Config) {
	c := &closer{closeApp: sync.OnceFunc(func() { closeAfterHandlers(app) })}
	register(settings{Config: cfg, app: c})
	// Wrap the usual protocols now, before a server or client looks them up. editChain wraps any other protocol.
	c.closeBefore(constant.DubboProtocol)
	c.closeBefore(constant.TriProtocol)
	extension.AddCustomShutdownCallback(c.closeApp) // The process may use no protocol.
}

// closer closes the App of Setup.
type closer struct {
	closeApp func()
	// wrapped is the set of protocols that closeBefore has wrapped.
	wrapped sync.Map
}

// closeBefore makes the destruction of the named protocol close the App first.
func (c *closer) closeBefore(name string) {
	p := importedProtocol(name)
	if p == nil {
		return
	}
	if _, done := c.wrapped.LoadOrStore(name, true); !done {
		extension.SetProtocol(name, func() base.Protocol { return closingProtocol{p, c.closeApp} })
	}
}

// importedProtocol returns the named protocol, or nil if the program has not imported it.
func importedProtocol(name string) base.Protocol {
	defer func() { _ = recover() }() // dubbo-go offers no other way to ask.
	return extension.GetProtocol(name)
}

// closingProtocol closes the App before the protocol is destroyed. dubbo-go's shutdown callbacks run too late for that:
// by then, the calls of running transactions, sagas and message relays would already have failed.
type closingProtocol struct {
	base.Protocol
	closeApp func()
}

func (p closingProtocol) Destroy() {
	p.closeApp()
	p.Protocol.Destroy()
}

// HostHTTPHandler keeps Server.AttachHTTPHandler working, which looks for this method in the protocol triple.
func (p closingProtocol) HostHTTPHandler(url *common.URL, handler http.Handler) error {
	host, ok := p.Protocol.(interface {
		HostHTTPHandler(*common.URL, http.Handler) error
	})
	if !ok {
		return fmt.Errorf("the protocol %s cannot host an HTTP handler", url.Protocol)
	}
	return host.HostHTTPHandler(url, handler)
}

// closeTimeout limits closeAfterHandlers. With dubbo-go's own waits of up to 9 s, the shutdown fits into the 30 s that
// Kubernetes allows by default.
const closeTimeout = 20 * time.Second

// closeAfterHandlers closes app once the running handlers have returned. dubbo-go waits only 3 s for them.
func closeAfterHandlers(app App) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	// Leave half of the time to Close, in case a handler never returns.
	waiting, stopWaiting := context.WithTimeout(ctx, closeTimeout/2)
	defer stopWaiting()
	for runningHandlers.Load() > 0 && waiting.Err() == nil {
		_ = sleep.For(waiting, 10*time.Millisecond) // The loop's condition notices the timeout.
	}
	if err := app.Close(ctx); err != nil {
		slog.Warn("Qiao did not close cleanly at dubbo-go's shutdown; the coordinator and other replicas finish its work", "error", err)
	}
}
