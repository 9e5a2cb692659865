package pixiu

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	pixiuclient "github.com/apache/dubbo-go-pixiu/pkg/client"
	"github.com/apache/dubbo-go-pixiu/pkg/common/extension/filter"
	pixiuhttp "github.com/apache/dubbo-go-pixiu/pkg/context/http"
	"github.com/apache/dubbo-go-pixiu/pkg/logger"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/tm"
)

// Kind is the name of the filter in Pixiu's configuration.
const Kind = "dgp.filter.http.qiao"

// Transaction selects how the filter handles global transactions on a route.
type Transaction string

const (
	// None removes the transaction headers from a request, because any outside caller could name a transaction in them.
	None Transaction = "none"
	// Begin removes the transaction headers too, and runs the request in a new transaction. The transaction commits if
	// the service's status is below 400 and its receipt accounts for the work, and rolls back otherwise.
	Begin Transaction = "begin"
	// Forward passes the request's transaction on to the service. The caller commits or rolls it back.
	Forward Transaction = "forward"
)

// Config is the filter's part of Pixiu's configuration.
type Config struct {
	// Routes are tried in order, and the first match applies. A request that matches no route is handled as with None.
	Routes []Route `yaml:"routes" json:"routes"`
}

// Route matches requests by path and method, and sets how their transactions are handled.
type Route struct {
	// Prefix matches the beginning of the request's path, ignoring letter case.
	Prefix string `yaml:"prefix" json:"prefix"`
	// Methods lists the HTTP methods that match. An empty list matches all methods.
	Methods     []string    `yaml:"methods" json:"methods"`
	Transaction Transaction `yaml:"transaction" json:"transaction"`
	// Name is the name of the transactions that Begin starts. The default is Prefix.
	Name string `yaml:"name" json:"name"`
	// Timeout is the timeout of the transactions that Begin starts. Zero means the tm.Manager's default.
	Timeout time.Duration `yaml:"timeout" json:"timeout"`
}

// check validates the configuration.
func (c *Config) check() error {
	for i, r := range c.Routes {
		switch {
		case !strings.HasPrefix(r.Prefix, "/"):
			return fmt.Errorf("%s: prefix of route %d is %q: want the beginning of a path, with its slash", Kind, i+1, r.Prefix)
		case !slices.Contains([]Transaction{None, Begin, Forward}, r.Transaction):
			return fmt.Errorf("%s: transaction of route %s is %q: want none, begin or forward", Kind, r.Prefix, r.Transaction)
		case r.Timeout < 0:
			return fmt.Errorf("%s: timeout of route %s is %s: must not be negative", Kind, r.Prefix, r.Timeout)
		}
	}
	return nil
}

// route returns the first route that matches r. It ignores letter case because Pixiu's apiconfig filter, which routes
// requests to Dubbo, does the same.
func (c *Config) route(r *http.Request) Route {
	path := strings.ToLower(r.URL.Path)
	for _, route := range c.Routes {
		pathMatches := strings.HasPrefix(path, strings.ToLower(route.Prefix))
		methodMatches := len(route.Methods) == 0 || slices.Contains(route.Methods, r.Method)
		if pathMatches && methodMatches {
			return route
		}
	}
	return Route{Transaction: None}
}

// Register registers the filter with Pixiu. Call it once, before Pixiu starts. The filter uses m to begin transactions.
func Register(m *tm.Manager) { filter.RegisterHttpFilter(plugin{m}) }

type plugin struct{ manager *tm.Manager }

// Kind implements filter.HttpFilterPlugin.
func (plugin) Kind() string { return Kind }

// CreateFilterFactory implements filter.HttpFilterPlugin.
func (p plugin) CreateFilterFactory() (filter.HttpFilterFactory, error) {
	return &factory{manager: p.manager}, nil
}

// factory holds one configuration of the filter, and creates a passage for each request.
type factory struct {
	manager *tm.Manager
	cfg     Config
	wrong   error // wrong is the configuration's validation error, if any.
}

// Config implements filter.HttpFilterFactory.
func (f *factory) Config() any { return &f.cfg }

// Apply implements filter.HttpFilterFactory. It validates the configuration, but never returns an error: Pixiu would
// log it, continue without the filter, and close every connection. Instead, the filter responds to each request with
// the error.
func (f *factory) Apply() error {
	f.wrong = f.cfg.check()
	if f.wrong != nil {
		logger.Errorf("%v", f.wrong)
	}
	return nil
}

// PrepareFilterChain implements filter.HttpFilterFactory.
func (f *factory) PrepareFilterChain(_ *pixiuhttp.HttpContext, chain filter.FilterChain) error {
	requestFilter := &passage{factory: f}
	chain.AppendDecodeFilters(requestFilter)
	chain.AppendEncodeFilters(requestFilter)
	return nil
}

// passage is the filter instance for one request. Pixiu calls Decode before it calls the service, and Encode
// afterwards.
type passage struct {
	*factory
	answer *answer // answer is the writer that ends the transaction. It is nil unless the filter has begun one.
	// forwards is true on a Forward route.
	forwards bool
}

// overDubbo installs the Dubbo propagator at the first request. If it were installed earlier, Pixiu's tracing setup
// would replace it.
var overDubbo sync.Once

// Decode implements filter.HttpDecodeFilter. It applies the request's route before the service is called.
func (p *passage) Decode(hc *pixiuhttp.HttpContext) filter.FilterStatus {
	overDubbo.Do(carryOverDubbo)
	if p.wrong != nil {
		return refuse(hc, pixiuhttp.ConfigurationError.WithError(p.wrong))
	}
	route := p.cfg.route(hc.Request)
	if route.Transaction == Forward {
		ctx, err := carry.Policy{}.Join(hc.Request.Context(), carry.Headers(hc.Request.Header))
		if err != nil {
			return refuse(hc, pixiuhttp.BadRequest.WithError(err))
		}
		hc.Request = hc.Request.WithContext(ctx)
		p.forwards = true
		return filter.Continue
	}

	// On all other routes, remove the transaction headers, because an outside caller could name any transaction.
	for name := range hc.Request.Header {
		if carry.IsKey(name) {
			delete(hc.Request.Header, name)
		}
	}
	if route.Transaction == Begin {
		return p.begin(hc, route)
	}
	return filter.Continue
}

// begin starts a transaction for the request, and installs the response writer that will end it.
func (p *passage) begin(hc *pixiuhttp.HttpContext, route Route) filter.FilterStatus {
	if route.Name == "" {
		route.Name = route.Prefix
	}
	tx, err := p.manager.Begin(hc.Request.Context(), tm.Options{Name: route.Name, Timeout: route.Timeout})
	if err != nil {
		logger.Errorf("%s: %v", Kind, err)
		return refuse(hc, pixiuhttp.ServiceUnavailable.WithError(errors.New("no transaction could begin; nothing was done")))
	}
	ctx, cancel := tx.Bind(hc.Request.Context())
	hc.Request = hc.Request.WithContext(ctx)
	call := startCall(hc.Request)
	p.answer = &answer{
		ResponseWriter: hc.Writer, tx: tx, request: hc.Request, cancel: cancel,
		endCall: func(status int) { endCall(call, hc, status) },
	}
	hc.Writer = p.answer
	return filter.Continue
}

// refuse responds to the caller with an error, and stops the filter chain.
func refuse(hc *pixiuhttp.HttpContext, why *pixiuhttp.ErrorResponse) filter.FilterStatus {
	hc.SendLocalReply(why.Status, why.ToJSON())
	return filter.Stop
}

// maxBody is the size limit of a service's response in a transaction, in bytes. The whole response is buffered in
// memory.
const maxBody = 16 << 20

// Encode implements filter.HttpEncodeFilter. If the filter has begun a transaction, Encode reads a streamed response to
// its end. Pixiu would otherwise forward many responses while the service is still writing them, and possibly still
// working. The transaction must not end before the service has finished.
func (p *passage) Encode(hc *pixiuhttp.HttpContext) filter.FilterStatus {
	if p.forwards {
		vouchForDubbo(hc)
	}
	stream, ok := hc.TargetResp.(*pixiuclient.StreamResponse)
	if p.answer == nil || !ok {
		return filter.Continue
	}
	stop := closeAtEnd(p.answer.request.Context(), stream.Stream)
	defer stop()
	body, err := readLimited(stream.Stream)
	if err != nil {
		clear(hc.Writer.Header()) // Drop the service's headers, such as Content-Length.
		return refuse(hc, pixiuhttp.BadGateway.WithError(fmt.Errorf("the answer of the service: %w", err)))
	}
	hc.TargetResp = pixiuclient.NewUnaryResponse(body)
	return filter.Continue
}

// readLimited reads a service's response to its end. It fails if the response is larger than maxBody.
func readLimited(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxBody+1))
	if err != nil {
		return nil, err
	}
	if len(body) > maxBody {
		return nil, fmt.Errorf("an answer in a transaction may have %d bytes", maxBody)
	}
	return body, nil
}
