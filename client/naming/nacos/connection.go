package nacos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/sleep"
)

const (
	// rpcOffset is added to the port of the HTTP API to get the gRPC port.
	rpcOffset = 1000
	// pingInterval is the interval between health checks of a connection.
	pingInterval = 5 * time.Second
	// retryDelay is the pause before a retry.
	retryDelay = 100 * time.Millisecond
)

// Values of errorCode in Nacos's responses. codeUnregistered means that Nacos has not registered the connection, or not
// yet.
const (
	codeUnregistered = 301
	codeForbidden    = 403
)

// connection is a gRPC connection to one member of the Nacos cluster. The client sends its requests as unary calls, and
// Nacos pushes its own requests over a long-lived stream. Instances and subscriptions that are registered over the
// connection last only as long as the connection.
type connection struct {
	server  server
	login   *login
	client  *grpc.ClientConn
	localIP string // localIP is the client's IP address, which every message carries. It is guarded by mu.
	stream  grpc.ClientStream
	cancel  context.CancelFunc // cancel ends the stream, which shuts down the whole connection.
	closing <-chan struct{}    // closing is closed when the shutdown begins.
	ended   chan struct{}      // ended is closed when the connection has shut down.
	// anonymous is set after a failed login. Requests then skip the login, until Nacos refuses one of them.
	anonymous atomic.Bool

	mu       sync.Mutex
	notified chan struct{} // notified is closed and replaced at each change notification.
}

// dial connects to the server s. ctx limits only the handshake; the connection stays open until lifetime ends.
// endLifetime must be the cancel function of lifetime. dial calls it on failure, and the connection calls it to shut
// down.
func dial(ctx, lifetime context.Context, endLifetime context.CancelFunc, s server, l *login) (*connection, error) {
	c := &connection{
		server:   s,
		login:    l,
		cancel:   endLifetime,
		closing:  lifetime.Done(),
		ended:    make(chan struct{}),
		notified: make(chan struct{}),
	}
	transportCredentials := insecure.NewCredentials()
	if s.tls != nil {
		transportCredentials = credentials.NewTLS(s.tls)
	}

	var err error
	c.client, err = grpc.NewClient("passthrough:///"+s.rpcAddress,
		grpc.WithTransportCredentials(transportCredentials),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(codec{})),
		grpc.WithDisableServiceConfig(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: naming.RequestWait}),
		grpc.WithContextDialer(c.dialTCP))
	if err != nil {
		endLifetime()
		return nil, err
	}
	if err := c.handshake(ctx, lifetime); err != nil {
		endLifetime()
		return nil, errors.Join(err, c.client.Close())
	}
	go c.receive()
	go c.ping()
	return c, nil
}

// dialTCP opens a TCP connection for gRPC, and records its local IP address.
func (c *connection) dialTCP(ctx context.Context, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(conn.LocalAddr().String())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.localIP = host
	return conn, nil
}

// ping sends periodic health checks, as Nacos's own clients do. They end the connection if Nacos stops responding. They
// also keep the connection from being idle. This matters for Polaris 1.18.1, which serves Nacos's protocol, and breaks
// down when it closes a connection that has been idle for 20 s.
func (c *connection) ping() {
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			// call ends the connection if there is no response.
			_, _ = c.call(context.Background(), "HealthCheckRequest", struct{}{})
		case <-c.ended:
			return
		}
	}
}

// handshake checks the server, opens the stream, and sends the client's setup request. Nacos registers the connection
// asynchronously, so it accepts other requests only a little later (see callWithToken).
func (c *connection) handshake(ctx, lifetime context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	resp, err := c.roundTrip(ctx, "ServerCheckRequest", struct{}{}, "")
	if err != nil {
		return err
	}
	if err := resp.err(); err != nil {
		return err
	}

	streamDesc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	c.stream, err = c.client.NewStream(lifetime, streamDesc, "/BiRequestStream/requestBiStream")
	if err != nil {
		return unwrapStatus(err)
	}
	setup := map[string]any{"clientVersion": "Qiao", "labels": map[string]string{"source": "sdk", "module": "naming"}}
	return unwrapStatus(c.send("ConnectionSetupRequest", setup))
}

// send sends a message on the stream.
func (c *connection) send(kind string, body any) error {
	p, err := c.newPayload(kind, body)
	if err != nil {
		return err
	}
	return c.stream.SendMsg(p)
}

// newPayload returns a message of type kind, with body encoded as JSON.
func (c *connection) newPayload(kind string, body any) (*payload, error) {
	text, err := json.Marshal(body)
	c.mu.Lock()
	defer c.mu.Unlock()
	return &payload{kind: kind, clientIP: c.localIP, body: text}, err
}

// receive handles the requests that Nacos pushes on the stream. When the stream ends, it shuts the connection down.
func (c *connection) receive() {
	defer close(c.ended)
	defer c.client.Close() // Pending requests fail.
	defer c.cancel()
	for {
		var p payload
		if c.stream.RecvMsg(&p) != nil {
			return
		}
		if c.acknowledge(&p) != nil {
			return
		}
		switch p.kind {
		case "NotifySubscriberRequest", "ConfigChangeNotifyRequest":
			c.mu.Lock()
			close(c.notified)
			c.notified = make(chan struct{})
			c.mu.Unlock()
		case "ConnectResetRequest": // Nacos asks the client to move to another member.
			return
		}
	}
}

// acknowledge responds to a request that Nacos has pushed. Nacos repeats each of its requests until it gets a response.
// Only SetupAckRequest needs none.
func (c *connection) acknowledge(p *payload) error {
	var request struct {
		RequestID string `json:"requestId"`
	}
	readable := json.Unmarshal(p.body, &request) == nil
	if !readable || p.kind == "SetupAckRequest" {
		return nil
	}
	responseKind := strings.TrimSuffix(p.kind, "Request") + "Response"
	return c.send(responseKind, map[string]any{"resultCode": resultSuccess, "requestId": request.RequestID})
}

// nextNotification returns a channel that is closed at the next change notification from Nacos.
func (c *connection) nextNotification() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.notified
}

// alive reports whether the connection can take new requests, which it cannot once its shutdown has begun.
func (c *connection) alive() bool {
	select {
	case <-c.closing:
		return false
	default:
		return true
	}
}

// close disconnects. It may be called more than once.
func (c *connection) close() {
	c.cancel()
	<-c.ended
}

// resultSuccess is the resultCode of a successful response.
const resultSuccess = 200

// response is a response from Nacos. It combines the fields that this package needs from all response types.
type response struct {
	ResultCode  int    `json:"resultCode"`
	ErrorCode   int    `json:"errorCode"`
	Message     string `json:"message"`
	Content     string `json:"content"`
	ServiceInfo struct {
		Hosts []instance `json:"hosts"`
	} `json:"serviceInfo"`
}

// err returns the error that the response reports, or nil for a successful response.
func (r response) err() error {
	if r.ResultCode == resultSuccess {
		return nil
	}
	return fmt.Errorf("it answers %d: %.200q", r.ErrorCode, r.Message)
}

// call sends a request of type kind and returns the response. If a user is configured, call logs in first. If Nacos
// refuses the token, call logs in again and retries once.
//
// A failed login is an error only if Nacos then refuses the request, because a Nacos without authentication may reject
// all logins. If the request is refused after a failed login, or gets no response, the connection is closed. The next
// connection may then reach another member.
func (c *connection) call(ctx context.Context, kind string, request any) (response, error) {
	for retried := false; ; retried = true {
		var token string
		var loginErr error
		if retried || !c.anonymous.Load() {
			token, loginErr = c.login.tryToken(ctx, c.server)
			c.anonymous.Store(loginErr != nil)
		}
		resp, err := c.callWithToken(ctx, kind, request, token)
		switch {
		case resp.ErrorCode != codeForbidden || c.login.username == "":
			// Either the request was not refused, or no login is configured that could help.
			return resp, err
		case loginErr != nil:
			c.cancel()
			return resp, loginErr
		case retried:
			return resp, err
		}
		// Nacos has refused the token, or needs one. Log in again, and retry.
		c.login.forget(token)
	}
}

// callWithToken sends a request with the given token. It retries while Nacos has not yet registered the connection, for at
// most naming.RequestWait.
func (c *connection) callWithToken(ctx context.Context, kind string, request any, token string) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	for {
		resp, err := c.roundTrip(ctx, kind, request, token)
		switch {
		case err != nil:
			if !errors.Is(ctx.Err(), context.Canceled) {
				// Give up the connection, unless the request failed only because the caller cancelled it.
				c.cancel()
			}
			return resp, err
		case resp.ErrorCode == codeUnregistered && c.alive() && ctx.Err() == nil:
			_ = sleep.For(ctx, retryDelay)
		default:
			if resp.ErrorCode == codeUnregistered {
				// Waiting for the registration has not helped, so give up the connection.
				c.cancel()
			}
			return resp, resp.err()
		}
	}
}

// roundTrip sends one request and decodes the response.
func (c *connection) roundTrip(ctx context.Context, kind string, request any, token string) (resp response, err error) {
	p, err := c.newPayload(kind, request)
	if err != nil {
		return resp, err
	}
	if token != "" {
		p.headers = map[string]string{"accessToken": token}
	}
	var reply payload
	if err := c.client.Invoke(ctx, "/Request/request", p, &reply); err != nil {
		return resp, unwrapStatus(err)
	}
	if err := json.Unmarshal(reply.body, &resp); err != nil {
		return resp, fmt.Errorf("its answer is not JSON: %w", err)
	}
	return resp, nil
}

// unwrapStatus strips gRPC's prefix from an error.
func unwrapStatus(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(status.Convert(err).Message())
}
