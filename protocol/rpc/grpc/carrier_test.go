package grpc

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A client that uses the gRPC library sends a heartbeat, responds to a phase-two request, sends requests, and closes
// its side of the stream. Every request must get its response, and the gRPC call must succeed.
func TestAChannel(t *testing.T) {
	asked := make(chan rpc.Request, 10)
	w := newTestServer(t, Options{}, rpc.Options{Handler: func(c *rpc.Conn, r rpc.Request) { asked <- r }})
	c := w.call(w.dial(), servedMethod)
	conn := <-w.channels
	c.send(message(t, frame.HeartbeatRequest, 5, nil, nil))
	f, _ := c.receive()
	assert.Equal(t, frame.HeartbeatResponse, f.MessageType)
	assert.EqualValues(t, 5, f.ID)

	done := make(chan protocol.Message, 1)
	conn.Go(&protocol.BranchCommit{BranchOrder: protocol.BranchOrder{XID: "x"}}, testTimeout, func(m protocol.Message, _ error) { done <- m })
	f, m := c.receive()
	require.Equal(t, "x", m.(*protocol.BranchCommit).XID)
	outcome := &protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{TxResult: protocol.OK(), XID: "x"}}
	c.send(message(t, frame.Response, f.ID, outcome, nil))
	require.Equal(t, outcome, <-done)

	const requests = 3
	for i := range requests {
		c.send(message(t, frame.Request, int32(i), &protocol.GlobalBegin{Name: fmt.Sprint(i)}, map[string]string{"qiao": "1"}))
	}
	require.NoError(t, c.CloseSend())
	for i := range requests {
		time.Sleep(10 * time.Millisecond) // let the client's half-close arrive; it must not end the stream
		replyToBegin(conn, <-asked)
		f, m := c.receive()
		assert.EqualValues(t, i, f.ID)
		assert.Equal(t, map[string]string{"qiao": "1"}, f.Head)
		assert.Equal(t, fmt.Sprint(i), m.(*protocol.GlobalBeginResult).XID)
	}
	require.Equal(t, io.EOF, c.RecvMsg(new([]byte)))
	conn.Wait()
	require.ErrorIs(t, conn.Err(), io.EOF)
}

// Java's client does not send a valid gRPC call, and it can read a message only if the whole message is in one DATA
// frame.
func TestJavasClient(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	b := w.dialHTTP2()
	b.begin(3, ":status", "200", "grpc-status", "0", "content-type", "application/grpc")
	name := strings.Repeat("n", 10_000)
	require.NoError(t, b.WriteData(3, false, prefixed(message(t, frame.Request, 1, &protocol.GlobalBegin{Name: name}, nil))))
	headers := b.next().(*http2.MetaHeadersFrame)
	assert.Equal(t, "200", headers.PseudoValue("status"))
	data := b.next().(*http2.DataFrame)
	_, m := open(t, data.Data()[prefixLen:])
	assert.Equal(t, name, m.(*protocol.GlobalBeginResult).XID)

	require.NoError(t, b.WriteRSTStream(3, http2.ErrCodeCancel))
	conn := <-w.channels
	conn.Wait()
	require.ErrorIs(t, conn.Err(), io.EOF)
	require.NoError(t, b.Close())
	require.ErrorIs(t, <-w.ended, io.EOF)
}

func TestCallsThatAreNotServed(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	conn := w.dial()
	for _, other := range []string{"/org.apache.seata.protocol.protobuf.SeataService/other", "/grpc.health.v1.Health/Watch"} {
		err := w.call(conn, other).RecvMsg(new([]byte))
		require.Equal(t, codes.Unimplemented, status.Code(err))
		require.ErrorContains(t, err, "unknown method "+other+"; this server has /org.apache")
	}
	c := w.call(conn, servedMethod, grpc.UseCompressor("gzip"))
	err := c.RecvMsg(new([]byte))
	require.Equal(t, codes.Unimplemented, status.Code(err))
	require.ErrorContains(t, err, `grpc-encoding "gzip"`)

	protocols := &http.Protocols{}
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: testTimeout}
	for _, test := range []struct {
		method, kind string
		status       int
		says         string
	}{
		{"GET", "", http.StatusUnsupportedMediaType, "health and metrics are on HTTP/1.1"},
		{"POST", "application/grpc-web", http.StatusUnsupportedMediaType, "application/grpc-web"},
		{"PUT", "application/grpc", http.StatusMethodNotAllowed, "gRPC uses POST"},
	} {
		r, err := http.NewRequest(test.method, "http://"+w.address+servedMethod, nil)
		require.NoError(t, err)
		r.Header.Set("Content-Type", test.kind)
		answer, err := client.Do(r)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		assert.Equal(t, test.status, answer.StatusCode)
		assert.Contains(t, answer.Header.Get("grpc-message"), test.says)
	}
	require.Empty(t, w.channels)
}

// Each kind of invalid input must end the channel with a status that explains the problem. Other channels of the
// connection must stay open.
func TestBrokenChannels(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	conn := w.dial()
	other := w.call(conn, servedMethod)
	for name, test := range map[string]struct {
		message []byte
		want    codes.Code
		says    string
	}{
		"no protobuf":       {[]byte{0xff}, codes.InvalidArgument, "malformed GrpcMessageProto"},
		"message type":      {unhex(t, "1009"), codes.InvalidArgument, "messageType 9"},
		"codec":             {appendMessage(nil, &frame.Frame{Codec: 50, Body: []byte{1}}), codes.Unimplemented, "codec 50 (jackson)"},
		"body":              {appendMessage(nil, &frame.Frame{Codec: 1, Body: []byte{0, 1}}), codes.InvalidArgument, "GlobalBegin"},
		"no body":           {appendMessage(nil, &frame.Frame{Codec: 1}), codes.InvalidArgument, "ends within a field"},
		"a message too big": {make([]byte, maxMessageBytes+1), codes.ResourceExhausted, "at most"},
	} {
		t.Run(name, func(t *testing.T) {
			c := w.call(conn, servedMethod)
			// The server may refuse the message while the client is still sending it.
			if err := c.SendMsg(&test.message); err != nil {
				require.Equal(t, io.EOF, err)
			}
			err := c.RecvMsg(new([]byte))
			require.Equal(t, test.want, status.Code(err), err)
			require.ErrorContains(t, err, test.says)
		})
	}
	other.send(message(t, frame.Request, 1, &protocol.GlobalBegin{Name: "still"}, nil))
	_, m := other.receive()
	require.Equal(t, "still", m.(*protocol.GlobalBeginResult).XID)

	b := w.dialHTTP2()
	b.begin(1, ":method", "POST", ":scheme", "http", ":path", servedMethod, "content-type", "application/grpc+proto")
	require.NoError(t, b.WriteData(1, true, []byte{0, 0, 0, 0, 9, 1}))
	b.next()
	end := b.next().(*http2.MetaHeadersFrame)
	require.True(t, end.StreamEnded())
	require.Contains(t, fmt.Sprint(end.Fields), "the call ends within it")
}

// echoLockKey is a handler that sends a registration's lock key, which may be long, back to the client in a
// BranchCommit.
func echoLockKey(c *rpc.Conn, r rpc.Request) {
	m := r.Message.(*protocol.BranchRegister)
	c.Go(&protocol.BranchCommit{BranchOrder: protocol.BranchOrder{ApplicationData: m.LockKey}}, testTimeout, func(protocol.Message, error) {})
}

// Messages that are larger than the flow-control windows must arrive in both directions.
func TestLargeMessages(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{Handler: echoLockKey})
	c := w.call(w.dial(), servedMethod)
	for _, n := range []int{100, 100_000, 7 << 20} {
		text := strings.Repeat("k", n)
		c.send(message(t, frame.Request, 1, &protocol.BranchRegister{LockKey: text}, nil))
		_, m := c.receive()
		require.Equal(t, text, m.(*protocol.BranchCommit).ApplicationData)
	}
}

// A client with a small stream window must receive the whole message, in pieces that never exceed that window.
func TestSmallWindows(t *testing.T) {
	const window = 100
	w := newTestServer(t, Options{}, rpc.Options{})
	b := w.dialHTTP2(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
	b.begin(1, ":method", "POST", ":scheme", "http", ":path", servedMethod, "content-type", contentType)
	name := strings.Repeat("n", 3000)
	require.NoError(t, b.WriteData(1, false, prefixed(message(t, frame.Request, 1, &protocol.GlobalBegin{Name: name}, nil))))
	b.next()
	var got []byte
	unread := 0
	for len(got) < len(name)+prefixLen {
		data := b.next().(*http2.DataFrame)
		got = append(got, data.Data()...)
		unread += len(data.Data())
		require.LessOrEqual(t, unread, window)
		if unread >= window/2 { // send the update as late as a client is allowed to
			require.NoError(t, b.WriteWindowUpdate(1, uint32(unread)))
			unread = 0
		}
	}
	_, m := open(t, got[prefixLen:])
	require.Equal(t, name, m.(*protocol.GlobalBeginResult).XID)
}

// A client with a large stream window and a small connection window must also receive the whole message. No HTTP/2
// setting enlarges the connection window.
func TestSmallWindowOfTheConnection(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{Handler: echoLockKey})
	b := w.dialHTTP2(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}, http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1 << 20})
	b.SetMaxReadFrameSize(1 << 20)
	b.begin(1, ":method", "POST", ":scheme", "http", ":path", servedMethod, "content-type", contentType)
	key := strings.Repeat("k", defaultWindow)
	for part := range slices.Chunk(prefixed(message(t, frame.Request, 1, &protocol.BranchRegister{LockKey: key}, nil)), defaultFrameSize) {
		require.NoError(t, b.WriteData(1, false, part))
	}
	b.next()
	for got, unread := 0, 0; got < len(key); {
		data := len(b.next().(*http2.DataFrame).Data())
		got += data
		unread += data
		if unread > defaultWindow/2 { // send the update as late as a client is allowed to
			require.NoError(t, b.WriteWindowUpdate(0, uint32(unread)))
			unread = 0
		}
	}
}

func TestTooManyStreams(t *testing.T) {
	const limit = 3
	w := newTestServer(t, Options{MaxStreams: limit}, rpc.Options{})
	b := w.dialHTTP2()
	for id := uint32(1); id <= 2*limit+1; id += 2 {
		b.begin(id, ":method", "POST", ":scheme", "http", ":path", servedMethod, "content-type", contentType)
	}
	for range limit {
		require.IsType(t, &http2.MetaHeadersFrame{}, b.next())
	}
	refused := b.next().(*http2.RSTStreamFrame)
	require.EqualValues(t, 2*limit+1, refused.StreamID)
	require.Equal(t, http2.ErrCodeRefusedStream, refused.ErrCode)
	(<-w.channels).Close(nil)
	require.IsType(t, &http2.MetaHeadersFrame{}, b.next())
}

// Many channels can be used concurrently on one connection.
func TestManyChannels(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	conn := w.dial()
	var running sync.WaitGroup
	for range 20 {
		c := w.call(conn, servedMethod)
		running.Go(func() {
			for i := range 200 {
				b := message(t, frame.Request, int32(i), &protocol.GlobalBegin{Name: fmt.Sprint(i)}, nil)
				if !assert.NoError(t, c.SendMsg(&b)) || !assert.NoError(t, c.RecvMsg(&b)) {
					return
				}
				_, m := open(t, b)
				assert.Equal(t, fmt.Sprint(i), m.(*protocol.GlobalBeginResult).XID)
			}
		})
	}
	running.Wait()
}

// connectOverPipe connects to a Carrier in memory, so that the fake clock works, and sends the client's first bytes.
// The returned Go channel delivers the result of Serve.
func connectOverPipe(t *testing.T, o Options, first string) (*http2Client, <-chan error) {
	t.Helper()
	ours, theirs := net.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- NewCarrier(theirs, o).Serve() }()
	_, err := io.WriteString(ours, first)
	require.NoError(t, err)
	return &http2Client{Conn: ours, Framer: http2.NewFramer(ours, ours), t: t}, ended
}

// An idle connection without a channel gets a GOAWAY frame, whether or not the client has sent its preface. A silent
// channel ends with the status Unavailable.
func TestIdle(t *testing.T) {
	for _, said := range []string{"", http2.ClientPreface} {
		synctest.Test(t, func(t *testing.T) {
			b, ended := connectOverPipe(t, Options{Idle: time.Minute}, said)
			require.Equal(t, http2.ErrCodeNo, b.next().(*http2.GoAwayFrame).ErrCode)
			require.NoError(t, b.Close())
			require.NoError(t, <-ended)
		})
	}

	w := newTestServer(t, Options{}, rpc.Options{ReadIdle: 300 * time.Millisecond})
	err := w.call(w.dial(), servedMethod).RecvMsg(new([]byte))
	require.Equal(t, codes.Unavailable, status.Code(err))
	require.ErrorContains(t, err, "nothing was received for too long")
}

func TestClose(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	c := w.call(w.dial(), servedMethod)
	c.send(message(t, frame.Request, 1, &protocol.GlobalBegin{Name: "n"}, nil))
	c.receive()
	(<-w.channels).Close(fmt.Errorf("%w: it stops: 100%%\n", ErrUnavailable))
	(<-w.carriers).Close()
	err := c.RecvMsg(new([]byte))
	require.Equal(t, codes.Unavailable, status.Code(err))
	require.ErrorContains(t, err, "it stops: 100%\n")
	require.NoError(t, <-w.ended)
}

// A server may stop just after a client has connected. Serve must not report that as an error.
func TestCloseBeforeTheConnectionBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, ours) }()
		c := NewCarrier(theirs, Options{})
		c.Close()
		require.NoError(t, c.Serve())
	})
}

// A violation of HTTP/2's rules ends the connection, and a GOAWAY frame gives the client the reason.
func TestBrokenConnections(t *testing.T) {
	for name, test := range map[string]struct {
		bytes string
		want  string
	}{
		"a stream that was never begun": {"000001" + "00" + "00" + "00000005" + "00", "PROTOCOL_ERROR"},
		"an even stream":                {"000000" + "01" + "04" + "00000002", "PROTOCOL_ERROR"},
		"a frame too long":              {"100000" + "00" + "00" + "00000001", "FRAME_SIZE_ERROR"},
		"a window of 0":                 {"000004" + "08" + "00" + "00000000" + "00000000", "PROTOCOL_ERROR"},
		"damaged header fields":         {"000002" + "01" + "04" + "00000001" + "ffff", "COMPRESSION_ERROR"},
		"a push":                        {"000005" + "05" + "04" + "00000001" + "0000000282", "PROTOCOL_ERROR"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // use the fake clock, because the carrier has only a second to send GOAWAY
				b, ended := connectOverPipe(t, Options{}, http2.ClientPreface)
				require.NoError(t, b.WriteSettings())
				_, err := b.Write(unhex(t, test.bytes))
				require.NoError(t, err)
				require.Equal(t, test.want, b.next().(*http2.GoAwayFrame).ErrCode.String())
				require.NoError(t, b.Close())
				require.Error(t, <-ended)
			})
		})
	}
	w := newTestServer(t, Options{}, rpc.Options{})
	b := w.dialHTTP2()
	_, err := io.Copy(io.Discard, io.LimitReader(b, 1))
	require.NoError(t, err)
	require.NoError(t, b.Close())
	require.Error(t, <-w.ended)
}

// A client that keeps sending pings without reading the responses is disconnected.
func TestPingsThatNobodyReads(t *testing.T) {
	w := newTestServer(t, Options{}, rpc.Options{})
	b := w.dialHTTP2()
	ping := unhex(t, strings.Repeat("000008"+"06"+"00"+"00000000"+"0102030405060708", 1000))
	for {
		if _, err := b.Write(ping); err != nil {
			break
		}
	}
	err := <-w.ended
	require.True(t, errors.Is(err, errFlood), err)
}
