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
	// rpcOffset is how far the port of the gRPC protocol is above that of the HTTP API.
	rpcOffset = 1000
	// pingAfter is how often Nacos is asked whether it is still there.
	pingAfter = 5 * time.Second
	// retryDelay is the pause before a retry.
	retryDelay = 100 * time.Millisecond
)

// What Nacos says in errorCode.
const (
	codeUnregistered = 301
	codeForbidden    = 403
)

// connection is one connection to a member of Nacos. What is registered over it lasts as long as it does.
type connection struct {
	server server
	login  *login
	client *grpc.ClientConn
	from   string // this end's IP address
	stream grpc.ClientStream
	cancel context.CancelFunc // of the stream, and with it all
	ended  chan struct{}      // closed when the connection is of no more use
	// anonymous is set after a failed login, until Nacos demands one.
	anonymous atomic.Bool

	mu     sync.Mutex
	pushed chan struct{} // closed and replaced when Nacos tells of a change
}

// dial connects to a member. The connection lasts as long as lifetime, which end ends.
func dial(ctx, lifetime context.Context, end context.CancelFunc, s server, l *login) (*connection, error) {
	c := &connection{server: s, login: l, cancel: end, ended: make(chan struct{}), pushed: make(chan struct{})}
	secure := insecure.NewCredentials()
	if s.tls != nil {
		secure = credentials.NewTLS(s.tls)
	}
	var err error
	c.client, err = grpc.NewClient("passthrough:///"+s.rpc, grpc.WithTransportCredentials(secure),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(codec{})), grpc.WithDisableServiceConfig(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: naming.RequestWait}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err == nil {
				host, _, _ := net.SplitHostPort(conn.LocalAddr().String())
				c.mu.Lock()
				defer c.mu.Unlock()
				c.from = host
			}
			return conn, err
		}))
	if err != nil {
		end()
		return nil, err
	}
	if err := c.handshake(ctx, lifetime); err != nil {
		end()
		return nil, errors.Join(err, c.client.Close())
	}
	go c.receive()
	go c.ping()
	return c, nil
}

// ping ends the connection when Nacos does not answer, and keeps it from being silent: as Nacos's own clients, since Polaris 1.18.1
// breaks down when it gives up a connection that was silent for 20 s.
func (c *connection) ping() {
	tick := time.NewTicker(pingAfter)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			_, _ = c.call(context.Background(), "HealthCheckRequest", struct{}{}) // without an answer the connection ends
		case <-c.ended:
			return
		}
	}
}

// handshake introduces this client. Nacos takes other requests a little later.
func (c *connection) handshake(ctx, lifetime context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	a, err := c.roundTrip(ctx, "ServerCheckRequest", struct{}{}, "")
	if err == nil {
		err = a.refusal()
	}
	if err != nil {
		return err
	}
	c.stream, err = c.client.NewStream(lifetime, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/BiRequestStream/requestBiStream")
	if err != nil {
		return unwrapStatus(err)
	}
	setup := map[string]any{"clientVersion": "Qiao", "labels": map[string]string{"source": "sdk", "module": "naming"}}
	return unwrapStatus(c.send("ConnectionSetupRequest", setup))
}

func (c *connection) send(kind string, body any) error {
	p, err := c.payload(kind, body)
	if err != nil {
		return err
	}
	return c.stream.SendMsg(p)
}

func (c *connection) payload(kind string, body any) (*payload, error) {
	text, err := json.Marshal(body)
	c.mu.Lock()
	defer c.mu.Unlock()
	return &payload{kind: kind, from: c.from, body: text}, err
}

// receive answers what Nacos asks until the connection ends.
func (c *connection) receive() {
	defer close(c.ended)
	defer c.client.Close() // what waits for an answer fails
	defer c.cancel()
	for {
		var p payload
		if c.stream.RecvMsg(&p) != nil {
			return
		}
		var question struct {
			RequestID string `json:"requestId"`
		}
		// Nacos repeats each of its requests until it is answered, except a SetupAckRequest.
		if json.Unmarshal(p.body, &question) == nil && p.kind != "SetupAckRequest" {
			if c.send(strings.TrimSuffix(p.kind, "Request")+"Response", map[string]any{"resultCode": success, "requestId": question.RequestID}) != nil {
				return
			}
		}
		switch p.kind {
		case "NotifySubscriberRequest", "ConfigChangeNotifyRequest":
			c.mu.Lock()
			close(c.pushed)
			c.pushed = make(chan struct{})
			c.mu.Unlock()
		case "ConnectResetRequest": // go to another member
			return
		}
	}
}

// next is closed when Nacos tells of a change from now on.
func (c *connection) next() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pushed
}

// alive reports whether the connection is of use.
func (c *connection) alive() bool {
	select {
	case <-c.ended:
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

// success is what Nacos says in resultCode.
const success = 200

// answer is what this package reads of all answers.
type answer struct {
	ResultCode  int    `json:"resultCode"`
	ErrorCode   int    `json:"errorCode"`
	Message     string `json:"message"`
	Content     string `json:"content"`
	ServiceInfo struct {
		Hosts []instance `json:"hosts"`
	} `json:"serviceInfo"`
}

// refusal is the error that an answer tells of, or nil.
func (a answer) refusal() error {
	if a.ResultCode == success {
		return nil
	}
	return fmt.Errorf("it answers %d: %.200q", a.ErrorCode, a.Message)
}

// call asks Nacos, as the user of the configuration if there is one. A failed login counts only if Nacos then refuses
// the request, because a Nacos without authentication may let nobody log in. The connection then ends, as it does
// without an answer: the next one may be to another member.
func (c *connection) call(ctx context.Context, kind string, question any) (answer, error) {
	for retried := false; ; retried = true {
		var token string
		var loginErr error
		if retried || !c.anonymous.Load() {
			token, loginErr = c.login.tryToken(ctx, c.server)
			c.anonymous.Store(loginErr != nil)
		}
		a, err := c.callWith(ctx, kind, question, token)
		switch {
		case a.ErrorCode != codeForbidden || c.login.username == "":
			return a, err
		case loginErr != nil:
			c.cancel()
			return a, loginErr
		case retried:
			return a, err
		}
		c.login.forget(token)
	}
}

// callWith sends a request, and repeats it while Nacos has not registered the connection yet.
func (c *connection) callWith(ctx context.Context, kind string, question any, token string) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	for {
		a, err := c.roundTrip(ctx, kind, question, token)
		switch {
		case err != nil:
			if !errors.Is(ctx.Err(), context.Canceled) { // by the caller, which says nothing of the connection
				c.cancel()
			}
			return a, err
		case a.ErrorCode == codeUnregistered && c.alive() && ctx.Err() == nil:
			_ = sleep.For(ctx, retryDelay)
		default:
			if a.ErrorCode == codeUnregistered {
				c.cancel()
			}
			return a, a.refusal()
		}
	}
}

// roundTrip sends one request and reads the answer.
func (c *connection) roundTrip(ctx context.Context, kind string, question any, token string) (a answer, err error) {
	p, err := c.payload(kind, question)
	if err != nil {
		return a, err
	}
	if token != "" {
		p.headers = map[string]string{"accessToken": token}
	}
	var back payload
	if err := c.client.Invoke(ctx, "/Request/request", p, &back); err != nil {
		return a, unwrapStatus(err)
	}
	if err := json.Unmarshal(back.body, &a); err != nil {
		return a, fmt.Errorf("its answer is not JSON: %w", err)
	}
	return a, nil
}

// unwrapStatus strips gRPC's prefix from an error.
func unwrapStatus(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(status.Convert(err).Message())
}
