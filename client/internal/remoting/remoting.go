// Package remoting is a small client for RocketMQ's wire protocol. It sends raw requests to brokers and name servers,
// which RocketMQ's Go client does not expose. It is used by client/rocketmq, client/dubbomq and qiao-relay.
//
// It also sends and receives messages for request-reply traffic, where a caller is waiting. RocketMQ's own consumer is
// unsuitable for that: it notices a broker's restart only after 30 seconds, and it redelivers the messages in progress
// whenever the membership of its group changes.
//
// Start with [Client.Call] for single requests, and with [Topic] for messages.
package remoting

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
)

// Client sends requests to brokers and name servers. It keeps a pool of idle connections for reuse, and is safe for
// concurrent use.
type Client struct {
	NameServers []string
	credentials Credentials
	dial        func(ctx context.Context, network, address string) (net.Conn, error)
	timeout     time.Duration

	mu sync.Mutex
	// idle holds the open connections that are not in use, by server address.
	idle   map[string][]idleConn
	closed bool
}

// Credentials authenticate the client to a broker with access control.
type Credentials struct{ AccessKey, SecretKey, SecurityToken string }

// Broker describes a master broker that hosts a topic.
type Broker struct {
	// Address is the host:port of the broker, or of a proxy that routes requests by the broker's name.
	Address                 string
	name                    string
	proxied                 bool
	readQueues, writeQueues int
}

// id returns an identifier of the broker on which all members of a consumer group agree. Behind a proxy it is the
// broker's name, because members may use different proxies. Otherwise it must be the address, because members that run
// earlier releases of Qiao use the address to assign queues.
func (b Broker) id() string {
	if b.proxied {
		return b.name
	}
	return b.Address
}

// idleConn is a pooled connection, with the time at which it became idle.
type idleConn struct {
	net.Conn
	since time.Time
}

const (
	// maxIdle is how long an idle connection may be reused. Brokers close idle connections after two minutes.
	maxIdle = 30 * time.Second
	// maxFrame is the size limit of a response, in bytes.
	maxFrame = 16 << 20
)

// New returns a client whose requests take at most timeout.
func New(nameServers []string, credentials Credentials, config *tls.Config, timeout time.Duration) *Client {
	dial := new(net.Dialer).DialContext
	if config != nil {
		dial = (&tls.Dialer{Config: config}).DialContext
	}
	return &Client{
		NameServers: hostPorts(nameServers), credentials: credentials, dial: dial, timeout: timeout,
		idle: map[string][]idleConn{},
	}
}

// Open returns a client whose timeout is long enough for the long polls of a Topic. It reads the credentials from the
// environment variables ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY. If caFile is not empty, the client uses TLS with
// the certificate authorities in that file.
func Open(nameServers []string, caFile string, log *slog.Logger) (*Client, error) {
	keys := Credentials{AccessKey: os.Getenv("ROCKETMQ_ACCESS_KEY"), SecretKey: os.Getenv("ROCKETMQ_SECRET_KEY")}
	if (keys.AccessKey == "") != (keys.SecretKey == "") {
		return nil, errors.New("set both ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY, or neither")
	}
	var config *tls.Config
	if caFile != "" {
		source, err := certs.Open(certs.Files{CA: caFile}, log)
		if err != nil {
			return nil, err
		}
		config = source.Lasting()
	}
	return New(nameServers, keys, config, pullTimeout), nil
}

// CheckAddresses returns an error unless each address is host:port.
func CheckAddresses(addresses ...string) error {
	for _, address := range addresses {
		host, port, _ := net.SplitHostPort(address) // An error leaves host and port empty, which is rejected below.
		number, err := strconv.ParseUint(port, 10, 16)
		validPort := err == nil && number != 0
		if host == "" || !validPort {
			return fmt.Errorf("write the address %q as host:port", address)
		}
	}
	return nil
}

// Close closes the idle connections. A connection that is in use is closed when its request ends.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, conns := range c.idle {
		for _, conn := range conns {
			_ = conn.Close() // The connection is idle, so an error does not matter.
		}
	}
	clear(c.idle)
}

// hostPorts normalizes the addresses of name servers to host:port. It also accepts the forms that RocketMQ's clients
// use: "a;b" and "http://a".
func hostPorts(servers []string) (addresses []string) {
	for server := range strings.SplitSeq(strings.Join(servers, ";"), ";") {
		server = strings.TrimSpace(server)
		if server != "" {
			addresses = append(addresses, strings.TrimPrefix(strings.TrimPrefix(server, "http://"), "https://"))
		}
	}
	return addresses
}

// bareKey matches the numeric JSON keys that name servers before 4.9.4 write without quotes, as in
// {0:"10.0.0.8:10911"}.
var bareKey = regexp.MustCompile(`([{,]\s*)(-?\d+):"`)

// Routes returns an iterator that asks each name server in turn for the topic's route. For each name server it yields
// either the master brokers, keyed by broker name, or an error.
func (c *Client) Routes(ctx context.Context, topic string) iter.Seq2[map[string]Broker, error] {
	return func(yield func(map[string]Broker, error) bool) {
		for _, server := range c.NameServers {
			masters, err := c.route(ctx, server, topic)
			if err != nil {
				err = fmt.Errorf("name server %s: %w", server, err)
			}
			if !yield(masters, err) {
				return
			}
		}
	}
}

// codeRoute is the request code that asks a name server for a topic's brokers.
const codeRoute = 105

// route asks one name server for the topic's master brokers, and returns them by broker name.
func (c *Client) route(ctx context.Context, server, topic string) (map[string]Broker, error) {
	ctx, cancel := context.WithTimeout(ctx, routeInterval) // A short timeout leaves time to try the next name server.
	defer cancel()
	response, err := c.Call(ctx, server, codeRoute, map[string]string{"topic": topic, "acceptStandardJsonOnly": "true"})
	if err != nil {
		return nil, err
	}
	if response.Code != codeSuccess {
		return nil, fmt.Errorf("it answers %d: %s", response.Code, response.Remark)
	}

	var route struct {
		BrokerDatas []struct {
			BrokerName  string
			BrokerAddrs map[string]string
		}
		QueueDatas []struct {
			BrokerName                          string
			ReadQueueNums, WriteQueueNums, Perm int
		}
	}
	if err := json.Unmarshal(bareKey.ReplaceAll(response.Body, []byte(`$1"$2":"`)), &route); err != nil {
		return nil, err
	}

	_, proxied := response.ExtFields["TRACE_ON"] // A proxy adds this field to every response, and a name server never does.
	masters := map[string]Broker{}
	for _, data := range route.BrokerDatas {
		if master := data.BrokerAddrs["0"]; master != "" { // The master has the broker ID 0.
			masters[data.BrokerName] = Broker{Address: master, name: data.BrokerName, proxied: proxied}
		}
	}
	const writable = 2 // the bit of Perm that allows sending
	for _, data := range route.QueueDatas {
		if master, ok := masters[data.BrokerName]; ok {
			master.readQueues = data.ReadQueueNums
			if data.Perm&writable != 0 {
				master.writeQueues = data.WriteQueueNums
			}
			masters[data.BrokerName] = master
		}
	}
	return masters, nil
}

// Command is a request or response in RocketMQ's protocol. All fields except Body form its JSON header.
type Command struct {
	Code      int               `json:"code"`
	Language  string            `json:"language"`
	Version   int               `json:"version"`
	Opaque    int               `json:"opaque"`
	Flag      int               `json:"flag"`
	Remark    string            `json:"remark"`
	ExtFields map[string]string `json:"extFields"`

	Body []byte `json:"-"`
}

// Call sends a request to the server at address and returns the response. The caller must check the response's Code.
// Each connection carries only one request at a time.
func (c *Client) Call(ctx context.Context, address string, code int, fields map[string]string, body ...byte) (*Command, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	conn, err := c.connect(ctx, address)
	if err != nil {
		return nil, err
	}

	// When ctx ends, a deadline in the past interrupts the request.
	deadline, _ := ctx.Deadline()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	response, err := c.callOnConn(conn, deadline, code, fields, body)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.dropIdle(address) // The server may have restarted. Each of its idle connections would then fail one more request.
	}
	interrupted := !stop()
	if interrupted || err != nil {
		// In both cases, the connection cannot be reused.
		return response, errors.Join(err, context.Cause(ctx), conn.Close())
	}
	c.putIdle(address, conn)
	return response, nil
}

// callOnConn sends a signed request on conn, and reads the response before the deadline.
func (c *Client) callOnConn(conn net.Conn, deadline time.Time, code int, fields map[string]string, body []byte) (*Command, error) {
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	// Opaque is the request's ID. It can be constant, because a connection carries
	// one request at a time.
	request := &Command{Code: code, Language: "GO", Version: 317, Opaque: 1, ExtFields: c.sign(fields, body), Body: body}
	return exchange(conn, request)
}

// connect takes an idle connection to address from the pool, or dials a new one.
func (c *Client) connect(ctx context.Context, address string) (net.Conn, error) {
	c.mu.Lock()
	conns := c.idle[address]
	for len(conns) > 0 {
		last := conns[len(conns)-1]
		conns = conns[:len(conns)-1]
		c.idle[address] = conns
		if time.Since(last.since) < maxIdle {
			c.mu.Unlock()
			return last.Conn, nil
		}
		_ = last.Close() // The connection is idle, so an error does not matter.
	}
	c.mu.Unlock()
	return c.dial(ctx, "tcp", address)
}

// dropIdle closes all idle connections to address.
func (c *Client) dropIdle(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.idle[address] {
		_ = conn.Close() // The connection is idle, so an error does not matter.
	}
	delete(c.idle, address)
}

// putIdle returns a connection to the pool, or closes it if the client is closed.
func (c *Client) putIdle(address string, conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		_ = conn.Close() // The connection is idle, so an error does not matter.
		return
	}
	c.idle[address] = append(c.idle[address], idleConn{conn, time.Now()})
}

// sign returns the header fields with the credentials and signature that access control requires. The signature is an
// HMAC-SHA1 over all field values, sorted by field name, followed by the body. Without credentials, sign returns fields
// unchanged.
func (c *Client) sign(fields map[string]string, body []byte) map[string]string {
	if c.credentials.AccessKey == "" || c.credentials.SecretKey == "" {
		return fields
	}
	signed := maps.Clone(fields)
	signed["AccessKey"] = c.credentials.AccessKey
	if c.credentials.SecurityToken != "" {
		signed["SecurityToken"] = c.credentials.SecurityToken
	}
	mac := hmac.New(sha1.New, []byte(c.credentials.SecretKey))
	for _, name := range slices.Sorted(maps.Keys(signed)) {
		mac.Write([]byte(signed[name]))
	}
	mac.Write(body)
	signed["Signature"] = base64.StdEncoding.EncodeToString(mac.Sum(nil))
	return signed
}

// exchange writes a request and reads its response, skipping any other frames. A frame consists of its total length,
// the length of its header, the header as JSON, and a body.
func exchange(conn net.Conn, request *Command) (*Command, error) {
	header, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	frame := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+len(request.Body)))
	frame = binary.BigEndian.AppendUint32(frame, uint32(len(header)))
	if _, err := conn.Write(slices.Concat(frame, header, request.Body)); err != nil {
		return nil, err
	}

	for {
		var lengths [8]byte
		if _, err := io.ReadFull(conn, lengths[:]); err != nil {
			return nil, err
		}
		frameSize := binary.BigEndian.Uint32(lengths[:4])
		// The highest byte gives the header's encoding. That is JSON, as in the request.
		headerSize := binary.BigEndian.Uint32(lengths[4:]) & 0xffffff
		if frameSize < 4 || frameSize > maxFrame || headerSize > frameSize-4 {
			return nil, fmt.Errorf("%s does not speak RocketMQ's protocol: a frame of %d bytes with a header of %d", conn.RemoteAddr(), frameSize, headerSize)
		}
		rest := make([]byte, frameSize-4)
		if _, err := io.ReadFull(conn, rest); err != nil {
			return nil, err
		}
		response := &Command{Body: rest[headerSize:]}
		if err := json.NewDecoder(bytes.NewReader(rest[:headerSize])).Decode(response); err != nil {
			return nil, fmt.Errorf("the answer of %s: %w", conn.RemoteAddr(), err)
		}
		isResponse := response.Flag&1 == 1
		if isResponse && response.Opaque == request.Opaque { // Opaque is the request's ID.
			return response, nil
		}
	}
}
