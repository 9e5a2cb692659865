// Package sagaservice lets the states of a saga's state machine call Dubbo services, which may be written in Java or
// Go. It makes generic calls, so you do not need the providers' interfaces.
//
// Call dubbo.Setup first. Then create an [Invoker] with [New], and put it into saga.Config.Invokers under the
// ServiceType that your states use. [Config] says how each service is reached:
//
//	invoker := sagaservice.New(sagaservice.Config{
//		Services: map[string][]client.ReferenceOption{
//			"shop.Stock": {client.WithURL("dubbo://stock.internal:20000"), client.WithProtocolDubbo()},
//		},
//	})
//
// Results become JSON values. A state's Catch, Retry and Status can match an error by the class of the provider's
// exception.
package sagaservice

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failfast" // the cluster of every reference here
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/filter/generic"
	hessian "github.com/apache/dubbo-go-hessian2"
	"github.com/apache/dubbo-go-hessian2/java_exception"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/saga"
)

// These attachments are sent with each call, in addition to the XID.
const (
	// AttachmentKey holds saga.Call.Key, an idempotency key that is the same for all calls in one run of a state.
	AttachmentKey = "idempotency-key"
	// AttachmentInstance, AttachmentState and AttachmentCompensates hold the corresponding fields of saga.Call. The
	// state's name is escaped like a segment of a URL path.
	AttachmentInstance    = "qiao-saga"
	AttachmentState       = "qiao-saga-state"
	AttachmentCompensates = "qiao-saga-compensates"
)

// Config holds the Dubbo options with which an Invoker connects to each service.
type Config struct {
	// NewClient creates a dubbo-go client. It is called once for each service, because a dubbo-go client would carry
	// the options of one reference over to the next. Default: client.NewClient without options.
	NewClient func() (*client.Client, error)
	// Services maps the ServiceName of a state to the options of its Dubbo reference, such as client.WithURL,
	// WithVersion and WithProtocolDubbo. The ServiceName is also the name of the interface, unless client.WithInterface
	// sets another.
	Services map[string][]client.ReferenceOption
	// Others holds the options for services that are not in Services. If it is nil, calls to such services fail.
	Others []client.ReferenceOption
}

// Invoker implements saga.Invoker with Dubbo's generic calls. A state's ServiceMethod names the method, its
// ParameterTypes list the Java types of the parameters, and its Input holds the arguments. Go providers need no
// ParameterTypes. An Invoker is safe for concurrent use.
//
// Each call is sent only once, even outside of a transaction. Use the state's Retry to repeat it. The call's timeout
// comes from its context, where the engine sets it from saga.Config.InvokeTimeout.
type Invoker struct {
	cfg Config
	// references caches the Dubbo references. It maps service names to *generic.GenericService.
	references sync.Map
	// createLock is held while a reference is created, because dubbo-go does not synchronize that. It is a channel, so
	// that a waiting call can stop when its context ends.
	createLock chan struct{}
}

// New returns an Invoker. Call dubbo.Setup or dubbo.Register before the Invoker's first call.
//
// The Invoker creates each Dubbo reference on first use. References live as long as the process, because dubbo-go
// destroys them only when it shuts down its protocols.
func New(cfg Config) *Invoker {
	if cfg.NewClient == nil {
		cfg.NewClient = func() (*client.Client, error) { return client.NewClient() }
	}
	return &Invoker{cfg: cfg, createLock: make(chan struct{}, 1)}
}

// Invoke implements saga.Invoker.
func (i *Invoker) Invoke(ctx context.Context, r saga.Request) (any, error) {
	if n := len(r.ParameterTypes); n > 0 && n != len(r.Input) {
		return nil, invalidCall(fmt.Errorf("service %q, method %q: %d ParameterTypes for %d inputs; give each input its type",
			r.Service, r.Method, n, len(r.Input)))
	}
	args, err := hessianArguments(r.Input)
	if err != nil {
		return nil, invalidCall(fmt.Errorf("service %q, method %q: %w", r.Service, r.Method, err))
	}
	service, err := i.service(ctx, r.Service)
	if err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, notSent(fmt.Errorf("service %q: %w", r.Service, err))
	}

	types := append([]string{}, r.ParameterTypes...) // triple does not accept a nil slice.
	result, err := service.Invoke(withCallAttachments(ctx, r.Call), r.Method, types, args)
	if err != nil {
		return nil, toException(r, err)
	}
	if thrown, ok := result.(java_exception.Throwabler); ok {
		// Over triple, a Java exception arrives as the result.
		return nil, toException(r, thrown)
	}
	return toJSONValue(result, 0)
}

// service returns the reference to the named service, and creates it on first use.
func (i *Invoker) service(ctx context.Context, name string) (*generic.GenericService, error) {
	if s, ok := i.references.Load(name); ok {
		return s.(*generic.GenericService), nil
	}
	options, known := i.cfg.Services[name]
	if !known {
		options = i.cfg.Others
	}
	if !known && options == nil {
		return nil, invalidCall(fmt.Errorf("%w %q: no such reference; add it to sagaservice.Config.Services", saga.ErrNoService, name))
	}

	select {
	case i.createLock <- struct{}{}:
		defer func() { <-i.createLock }()
	case <-ctx.Done():
		return nil, notSent(fmt.Errorf("service %q: %w", name, ctx.Err()))
	}
	// Another call may have created the reference while this call was waiting for the lock.
	if s, ok := i.references.Load(name); ok {
		return s.(*generic.GenericService), nil
	}
	s, err := i.createReference(name, options)
	if err != nil {
		return nil, notSent(fmt.Errorf("service %q: %w", name, err))
	}
	i.references.Store(name, s)
	return s, nil
}

// createReference creates a reference, with retries turned off. It recovers from panics, because dubbo-go panics if no provider
// responds at the reference's URL, or if a required dubbo-go package is not imported.
func (i *Invoker) createReference(name string, options []client.ReferenceOption) (s *generic.GenericService, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("make the reference: no provider answers, or a part of dubbo-go is not imported: %v", v)
		}
	}()
	c, err := i.cfg.NewClient()
	if err != nil {
		return nil, fmt.Errorf("make the client: %w", err)
	}
	all := append(slices.Clone(options), client.WithClusterFailFast(), client.WithRetries(0), withConsumerFilter)
	genericCalls := []client.ReferenceOption{client.WithGeneric(), client.WithSerialization(constant.Hessian2Serialization)}
	s = generic.NewGenericService(name)
	if _, err := c.NewService(s, append(genericCalls, all...)...); err != nil {
		return nil, fmt.Errorf("make the reference: %w", err)
	}
	return s, nil
}

// withConsumerFilter adds dubbo.ConsumerFilter to a reference's filters, unless they already include it.
func withConsumerFilter(o *client.ReferenceOptions) {
	switch names := strings.Split(o.Reference.Filter, ","); {
	case o.Reference.Filter == "":
		o.Reference.Filter = dubbo.ConsumerFilter
	case !slices.Contains(names, dubbo.ConsumerFilter):
		o.Reference.Filter += "," + dubbo.ConsumerFilter
	}
}

// withCallAttachments returns a context whose attachments also hold the fields of c, and the call's timeout. The timeout must be
// an attachment, because the protocol dubbo ignores the context's deadline. Existing attachments of ctx are kept.
func withCallAttachments(ctx context.Context, c saga.Call) context.Context {
	attachments := map[string]any{}
	switch existing := ctx.Value(constant.AttachmentKey).(type) {
	case map[string]any:
		maps.Copy(attachments, existing)
	case map[string]string:
		for key, v := range existing {
			attachments[key] = v
		}
	}
	callFields := map[string]string{
		AttachmentKey:         c.Key,
		AttachmentInstance:    c.Instance,
		AttachmentState:       url.PathEscape(c.State),
		AttachmentCompensates: c.Compensates,
	}
	for key, v := range callFields {
		if v != "" {
			attachments[key] = v
		}
	}
	if deadline, ok := ctx.Deadline(); ok {
		attachments[constant.TimeoutKey] = max(time.Until(deadline), time.Millisecond).String()
	}
	return context.WithValue(ctx, constant.AttachmentKey, attachments)
}

// hessianArguments converts a state's inputs to types that Hessian can encode.
func hessianArguments(input []any) ([]hessian.Object, error) {
	args := make([]hessian.Object, len(input))
	for n, v := range input {
		converted, err := toJSONValue(v, 0)
		if err != nil {
			return nil, fmt.Errorf("input %d: %w", n, err)
		}
		args[n] = converted
	}
	return args, nil
}
