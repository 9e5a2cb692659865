package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/internal/redial"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/barrier"
)

// ErrRefused means that the participant has permanently refused the operation, with 409 Conflict or the gRPC status
// ABORTED.
var ErrRefused = errors.New("the participant refuses")

// Config holds an application's settings for calls to remote participants.
type Config struct {
	// Name is the resource ID. It must be the same in all processes of the application, and no other application may
	// use it. It is required, and has at most 64 bytes.
	Name string
	// Client is the HTTP client for http and https URLs. Redirects are never followed. If it is nil, this package
	// creates a client.
	Client *http.Client
	// TLS is the TLS configuration for grpcs URLs, and for https URLs if Client is nil. Nil means the default
	// configuration.
	TLS *tls.Config
	// DirectGRPC connects to grpc:// URLs directly, not through the HTTP proxy that HTTPS_PROXY or HTTP_PROXY names.
	DirectGRPC bool
	// TryTimeout is the timeout of a try. If it is zero, only the transaction's timeout applies.
	//
	// Timeout is the timeout of each call of confirm or cancel. Default 10 s.
	TryTimeout, Timeout time.Duration
	// Retry says how confirm and cancel are retried. See tcc.Action.
	Retry tcc.Retry
	// Allow, if not nil, is called to approve the URL before every try, confirm and cancel. If it returns an error, the
	// URL is not called. Set it if the URLs come from an untrusted source.
	Allow func(u *url.URL) error
}

// Call describes one use of a participant: the URLs of its three operations, and the body to send to them.
type Call struct {
	// Try, Confirm and Cancel are the URLs of the three operations, and are all required. The scheme is http, https,
	// grpc (HTTP/2 without TLS) or grpcs (HTTP/2 with TLS). A gRPC URL has the form
	// grpc://host:port/package.Service/Method.
	Try     string `json:"try"`
	Confirm string `json:"confirm"`
	Cancel  string `json:"cancel"`
	// Body is sent with all three operations, as the body of an HTTP POST or as the message of a unary gRPC call. The
	// coordinator stores it with the branch, which limits it to about 45 kB. For larger data, send a reference.
	Body []byte `json:"body,omitempty"`
	// ContentType is the content type of Body in HTTP calls. Default application/json.
	ContentType string `json:"contentType,omitempty"`
}

func (c Call) validate() error {
	for field, text := range map[string]string{"Try": c.Try, "Confirm": c.Confirm, "Cancel": c.Cancel} {
		if _, err := parseTargetURL(text); err != nil {
			return fmt.Errorf("%s: %w", field, err)
		}
	}
	return nil
}

func parseTargetURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	shown := redact.URL(text)
	if err != nil && shown != text {
		// Replace the cause too, because it may quote a part of the password as an invalid port or escape.
		return nil, &url.Error{Op: "parse", URL: shown, Err: errors.New("invalid URL")}
	}
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case "http", "https", "grpc", "grpcs":
	default:
		return nil, fmt.Errorf("URL %q: its scheme must be http, https, grpc or grpcs", shown)
	}
	if u.Host == "" {
		return nil, fmt.Errorf("URL %q: it names no host", shown)
	}
	return u, nil
}

// Participants calls HTTP and gRPC services that take part in TCC without a connection to the coordinator. It is safe
// for concurrent use.
type Participants struct {
	cfg        Config
	handle     *tcc.Handle[Call]
	httpClient *http.Client
	grpcClient *http.Client
	// transports lists the transports that this package has created, for Close.
	transports []*redial.Transport
}

// Register registers a TCC resource for the application's remote calls, so that the coordinator can ask this process to
// confirm and cancel them. It returns the same errors as tcc.Register.
func Register(ctx context.Context, c rm.Coordinator, cfg Config) (*Participants, error) {
	if len(cfg.Name) > 64 {
		return nil, fmt.Errorf("register remote participants: Name has %d bytes: at most 64 fit into a fence table", len(cfg.Name))
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 10 * time.Second
	}
	p := &Participants{cfg: cfg}
	p.initClients()
	var err error
	p.handle, err = tcc.Register(ctx, c, tcc.Action[Call]{
		Name:       cfg.Name,
		Try:        func(ctx context.Context, c Call) error { return p.try(ctx, c) },
		Confirm:    func(ctx context.Context, c Call) error { return p.confirmOrCancel(ctx, barrier.Confirm, c.Confirm, c) },
		Cancel:     func(ctx context.Context, c Call) error { return p.confirmOrCancel(ctx, barrier.Cancel, c.Cancel, c) },
		TryTimeout: cfg.TryTimeout, Timeout: cfg.Timeout, Retry: cfg.Retry,
	})
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// initClients creates the HTTP and gRPC clients. It does not open any connection yet.
func (p *Participants) initClients() {
	newClient := func(settings func(*http.Transport)) *http.Client {
		t := &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: p.cfg.TLS.Clone(), Protocols: new(http.Protocols),
			MaxIdleConnsPerHost: 64, IdleConnTimeout: 90 * time.Second, TLSHandshakeTimeout: 10 * time.Second,
		}
		t.Protocols.SetHTTP2(true)
		settings(t)
		transport := redial.New(t)
		p.transports = append(p.transports, transport)
		return &http.Client{Transport: transport}
	}
	p.grpcClient = newClient(func(t *http.Transport) {
		t.Protocols.SetUnencryptedHTTP2(true)
		t.Proxy = grpcProxy
		t.DialContext = dial
	})
	if p.cfg.Client != nil {
		userClient := *p.cfg.Client
		p.httpClient = &userClient
	} else {
		p.httpClient = newClient(func(t *http.Transport) { t.Protocols.SetHTTP1(true) })
	}
	for _, c := range []*http.Client{p.httpClient, p.grpcClient} { // Never follow redirects, because a redirected POST may become a GET.
		c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
}

// Close closes the idle connections of the clients that this package has created. The resource stays registered with
// the coordinator.
func (p *Participants) Close() {
	for _, t := range p.transports {
		t.CloseIdleConnections()
	}
}

// responseKey is the context key of the *[]byte in which try stores the participant's response for Call.
type responseKey struct{}

// Call registers a branch of the global transaction that ctx carries, and calls the participant's try for that branch.
// It returns the HTTP response body or the gRPC response message.
//
// If Call fails, the participant gets a cancel even if the transaction commits. The errors are those of
// tcc.Handle.Try, and include ErrRefused.
//
// The participant must use the barrier headers to detect repeated, missing and late calls.
func (p *Participants) Call(ctx context.Context, c Call) ([]byte, error) {
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("call of a remote participant: %w", err)
	}
	for _, target := range []string{c.Try, c.Confirm, c.Cancel} {
		// Check all three URLs before the branch is registered. Otherwise the branch might be impossible to confirm or
		// cancel.
		if _, err := p.parseAllowedURL(target); err != nil {
			return nil, fmt.Errorf("call of a remote participant: %w", err)
		}
	}
	var response []byte
	err := p.handle.Try(context.WithValue(ctx, responseKey{}, &response), c)
	return response, err
}

func (p *Participants) try(ctx context.Context, c Call) error {
	body, err := p.invoke(ctx, barrier.Try, c.Try, c)
	if response, ok := ctx.Value(responseKey{}).(*[]byte); ok {
		*response = body
	}
	return err
}

// confirmOrCancel calls the participant's confirm or cancel. A refusal is not retried, and needs an operator.
func (p *Participants) confirmOrCancel(ctx context.Context, op barrier.Op, target string, c Call) error {
	_, err := p.invoke(ctx, op, target, c)
	if errors.Is(err, ErrRefused) {
		return tcc.Unretryable(err)
	}
	return err
}

// parseAllowedURL parses target and checks it with Config.Allow.
func (p *Participants) parseAllowedURL(target string) (*url.URL, error) {
	u, err := parseTargetURL(target)
	if err != nil {
		return nil, err
	}
	if p.cfg.Allow == nil {
		return u, nil
	}
	if err := p.cfg.Allow(u); err != nil {
		return nil, fmt.Errorf("URL %q: %w", u.Redacted(), err)
	}
	return u, nil
}

// invoke calls one operation of a participant at the URL target, over HTTP or gRPC, and returns the response body.
func (p *Participants) invoke(ctx context.Context, op barrier.Op, target string, c Call) ([]byte, error) {
	u, err := p.parseAllowedURL(target)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", op, err)
	}
	branch, _ := tcc.BranchFrom(ctx)
	b := barrier.Barrier{XID: branch.XID, Branch: branch.ID, Op: op, Action: branch.ResourceID}
	send := p.invokeHTTP
	if u.Scheme == "grpc" || u.Scheme == "grpcs" {
		send = p.invokeGRPC
	}
	response, err := send(ctx, u, b, c)
	if err != nil {
		return response, fmt.Errorf("%s at %s: %w", op, u.Redacted(), err)
	}
	return response, nil
}
