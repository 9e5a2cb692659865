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
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// Kind is the name of the filter in Pixiu's configuration.
const Kind = "dgp.filter.http.qiao"

// Transaction says what becomes of the transaction of a request.
type Transaction string

const (
	// None removes a request's transaction, since any outside caller could name one.
	None Transaction = "none"
	// Begin does so, too, and begins one, which commits if the service's status is below 400, and is
	// rolled back otherwise.
	Begin Transaction = "begin"
	// Forward passes the transaction on that a request brings; its caller decides it.
	Forward Transaction = "forward"
)

// Config is the filter's part of Pixiu's configuration.
type Config struct {
	// Routes are looked through in this order. Requests that match none are treated as with None.
	Routes []Route `yaml:"routes" json:"routes"`
}

// Route says how some requests are treated.
type Route struct {
	// Prefix is what the path begins with, in any letter case.
	Prefix string `yaml:"prefix" json:"prefix"`
	// Methods are those of HTTP; without any, all.
	Methods     []string    `yaml:"methods" json:"methods"`
	Transaction Transaction `yaml:"transaction" json:"transaction"`
	// Name of the transaction; without one, the prefix.
	Name string `yaml:"name" json:"name"`
	// Timeout of the transaction. Zero means that of the Manager.
	Timeout time.Duration `yaml:"timeout" json:"timeout"`
}

// check tells what is wrong with the configuration.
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

// route finds the route of a request. Pixiu's filter apiconfig, which leads requests to Dubbo, takes paths in any letter case.
func (c *Config) route(r *http.Request) Route {
	path := strings.ToLower(r.URL.Path)
	for _, one := range c.Routes {
		if strings.HasPrefix(path, strings.ToLower(one.Prefix)) && (len(one.Methods) == 0 || slices.Contains(one.Methods, r.Method)) {
			return one
		}
	}
	return Route{Transaction: None}
}

// Register makes the filter known to Pixiu. Call it once, before Pixiu starts. The Manager begins the transactions.
func Register(m *tm.Manager) { filter.RegisterHttpFilter(plugin{m}) }

type plugin struct{ manager *tm.Manager }

// Kind implements filter.HttpFilterPlugin.
func (plugin) Kind() string { return Kind }

// CreateFilterFactory implements filter.HttpFilterPlugin.
func (p plugin) CreateFilterFactory() (filter.HttpFilterFactory, error) {
	return &factory{manager: p.manager}, nil
}

// factory is the filter with one configuration.
type factory struct {
	manager *tm.Manager
	cfg     Config
	wrong   error // with the configuration
}

// Config implements filter.HttpFilterFactory.
func (f *factory) Config() any { return &f.cfg }

// Apply implements filter.HttpFilterFactory. Pixiu would go on without a filter whose error it has logged, and close every
// connection; so the filter answers with the error.
func (f *factory) Apply() error {
	if f.wrong = f.cfg.check(); f.wrong != nil {
		logger.Errorf("%v", f.wrong)
	}
	return nil
}

// PrepareFilterChain implements filter.HttpFilterFactory.
func (f *factory) PrepareFilterChain(_ *pixiuhttp.HttpContext, chain filter.FilterChain) error {
	one := &passage{factory: f}
	chain.AppendDecodeFilters(one)
	chain.AppendEncodeFilters(one)
	return nil
}

// passage is one request on its way through the gateway.
type passage struct {
	*factory
	answer *answer // nil unless a transaction was begun
}

// overDubbo is set up when Pixiu serves: its tracing would replace it before.
var overDubbo sync.Once

// Decode implements filter.HttpDecodeFilter, before the service is called.
func (p *passage) Decode(hc *pixiuhttp.HttpContext) filter.FilterStatus {
	overDubbo.Do(carryOverDubbo)
	if p.wrong != nil {
		return refuse(hc, pixiuhttp.ConfigurationError.WithError(p.wrong))
	}
	route := p.cfg.route(hc.Request)
	if route.Transaction == Forward {
		ctx, err := qiaohttp.Join(hc.Request, carry.Policy{})
		if err != nil {
			return refuse(hc, pixiuhttp.BadRequest.WithError(err))
		}
		hc.Request = hc.Request.WithContext(ctx)
		return filter.Continue
	}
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
	hc.Request.Header[xid.Key] = []string{tx.XID()} // in the case that Seata writes
	hc.Request.Header[xid.KeyBranchType] = []string{xid.TypeAT}
	p.answer = &answer{ResponseWriter: hc.Writer, tx: tx, request: hc.Request, cancel: cancel}
	hc.Writer = p.answer
	return filter.Continue
}

func refuse(hc *pixiuhttp.HttpContext, why *pixiuhttp.ErrorResponse) filter.FilterStatus {
	hc.SendLocalReply(why.Status, why.ToJSON())
	return filter.Stop
}

// maxBody bounds the answer of a service in a transaction, in bytes. It is kept until its end.
const maxBody = 16 << 20

// Encode implements filter.HttpEncodeFilter, when the service has answered. Pixiu would pass many answers on while the service
// still writes them, and may still work: the transaction has to wait for their end.
func (p *passage) Encode(hc *pixiuhttp.HttpContext) filter.FilterStatus {
	stream, ok := hc.TargetResp.(*pixiuclient.StreamResponse)
	if p.answer == nil || !ok {
		return filter.Continue
	}
	stop := closeAtEnd(p.answer.request.Context(), stream.Stream)
	defer stop()
	body, err := io.ReadAll(io.LimitReader(stream.Stream, maxBody+1))
	if err == nil && len(body) > maxBody {
		err = fmt.Errorf("an answer in a transaction may have %d bytes", maxBody)
	}
	if err != nil {
		clear(hc.Writer.Header()) // those of the service, such as the length
		return refuse(hc, pixiuhttp.BadGateway.WithError(fmt.Errorf("the answer of the service: %w", err)))
	}
	hc.TargetResp = pixiuclient.NewUnaryResponse(body)
	return filter.Continue
}
