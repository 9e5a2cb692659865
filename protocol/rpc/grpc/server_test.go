package grpc

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/native"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// testTimeout limits every wait in a test. It expires only if something is wrong.
const testTimeout = 5 * time.Minute

// testServer serves each connection with a Carrier. By default, its channels respond to a GlobalBegin with the
// transaction's name as the XID.
type testServer struct {
	t       testing.TB
	address string
	// carriers receives the Carrier of each accepted connection, and ended receives the result of its Serve.
	carriers chan *Carrier
	ended    chan error
	// channels receives each channel that a client opens.
	channels chan *rpc.Conn
}

func newTestServer(t testing.TB, o Options, ro rpc.Options) *testServer {
	t.Helper()
	w := &testServer{t: t, carriers: make(chan *Carrier, 100), ended: make(chan error, 100), channels: make(chan *rpc.Conn, 10_000)}
	if ro.Handler == nil {
		ro.Handler = replyToBegin
	}
	o.Accept = func(stream net.Conn) {
		conn := rpc.New(stream, ro)
		w.channels <- conn
		conn.Wait()
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	w.address = l.Addr().String()
	accepting := make(chan struct{})
	go func() {
		defer close(accepting)
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			c := NewCarrier(nc, o)
			w.carriers <- c
			go func() { w.ended <- c.Serve() }()
		}
	}()
	t.Cleanup(func() {
		require.NoError(t, l.Close())
		<-accepting
	})
	return w
}

// replyToBegin is a handler that responds to every GlobalBegin, and uses the transaction's name as the XID.
func replyToBegin(c *rpc.Conn, r rpc.Request) {
	if m, ok := r.Message.(*protocol.GlobalBegin); ok {
		_ = c.Reply(r, &protocol.GlobalBeginResult{TxResult: protocol.OK(), XID: m.Name}, r.Head)
	}
}

// rawCodec is a gRPC codec that passes the bytes of messages through unchanged.
type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }
func (rawCodec) Unmarshal(b []byte, v any) error {
	*v.(*[]byte) = append([]byte(nil), b...)
	return nil
}
func (rawCodec) Name() string { return "proto" }

var _ encoding.Codec = rawCodec{}

// dial connects to the server with the gRPC library's client.
func (w *testServer) dial() *grpc.ClientConn {
	w.t.Helper()
	conn, err := grpc.NewClient(w.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// call is a channel that the gRPC library's client has opened.
type call struct {
	grpc.ClientStream
	t testing.TB
}

func (w *testServer) call(conn *grpc.ClientConn, method string, options ...grpc.CallOption) *call {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	w.t.Cleanup(cancel)
	options = append(options, grpc.ForceCodec(rawCodec{}), grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(2*maxMessageBytes))
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method, options...)
	require.NoError(w.t, err)
	return &call{s, w.t}
}

// message encodes m as a GrpcMessageProto.
func message(t testing.TB, kind byte, id int32, m protocol.Message, head map[string]string) []byte {
	t.Helper()
	f := frame.Frame{MessageType: kind, Codec: 1, ID: id, Head: head}
	if m != nil {
		var err error
		f.Body, err = native.Append(nil, m)
		require.NoError(t, err)
	}
	return appendMessage(nil, &f)
}

func (c *call) send(b []byte) {
	c.t.Helper()
	require.NoError(c.t, c.SendMsg(&b))
}

func open(t testing.TB, b []byte) (frame.Frame, protocol.Message) {
	t.Helper()
	b, err := appendFrame(nil, b)
	require.NoError(t, err)
	f, err := frame.Decode(b)
	require.NoError(t, err)
	if len(f.Body) == 0 {
		return f, nil
	}
	m, err := native.Decode(f.Body)
	require.NoError(t, err)
	return f, m
}

func (c *call) receive() (frame.Frame, protocol.Message) {
	c.t.Helper()
	var b []byte
	require.NoError(c.t, c.RecvMsg(&b))
	return open(c.t, b)
}

// http2Client is a client that reads and writes HTTP/2 frames directly.
type http2Client struct {
	net.Conn
	*http2.Framer
	t testing.TB
}

func (w *testServer) dialHTTP2(settings ...http2.Setting) *http2Client {
	w.t.Helper()
	nc, err := net.Dial("tcp", w.address)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = nc.Close() })
	require.NoError(w.t, nc.SetDeadline(time.Now().Add(testTimeout)))
	_, err = io.WriteString(nc, http2.ClientPreface)
	require.NoError(w.t, err)
	b := &http2Client{Conn: nc, Framer: http2.NewFramer(nc, nc), t: w.t}
	b.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	require.NoError(w.t, b.WriteSettings(settings...))
	return b
}

// begin opens a stream. fields holds alternating header names and values.
func (b *http2Client) begin(id uint32, fields ...string) {
	b.t.Helper()
	var block sliceWriter
	e := hpack.NewEncoder(&block)
	for i := 0; i < len(fields); i += 2 {
		require.NoError(b.t, e.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}))
	}
	require.NoError(b.t, b.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block, EndHeaders: true}))
}

type sliceWriter []byte

func (s *sliceWriter) Write(p []byte) (int, error) {
	*s = append(*s, p...)
	return len(p), nil
}

// prefixed adds gRPC's five-byte prefix to a message, as required in DATA frames.
func prefixed(m []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(m))), m...)
}

// next returns the next frame, skipping SETTINGS and WINDOW_UPDATE frames.
func (b *http2Client) next() http2.Frame {
	b.t.Helper()
	for {
		f, err := b.ReadFrame()
		require.NoError(b.t, err)
		switch f.(type) {
		case *http2.SettingsFrame, *http2.WindowUpdateFrame:
		default:
			return f
		}
	}
}
