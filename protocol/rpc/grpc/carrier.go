package grpc

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// Limits of a Carrier.
const (
	// streamWindow and connWindow are the flow-control windows for incoming data, in bytes. streamWindow limits the
	// unread data of one stream. connWindow limits the data in transit on the whole connection.
	streamWindow = 1 << 20
	connWindow   = 4 << 20
	// defaultWindow and defaultFrameSize are HTTP/2's initial window size and maximum frame size.
	defaultWindow    = 1<<16 - 1
	defaultFrameSize = 1 << 14
	// maxOutgoingFrameSize limits the size of an outgoing DATA frame, even if the client accepts larger frames.
	maxOutgoingFrameSize = 1 << 20
	// maxHeaderBytes is the size limit of a call's headers, in bytes.
	maxHeaderBytes = 16 << 10
	// maxControlBytes limits the queued bytes of responses to control frames, such as pings and settings. A client that
	// exceeds it keeps sending such frames without reading the responses, and is disconnected.
	maxControlBytes = 1 << 20
	// lingerTimeout is how long a closing connection stays open, so that the client can read the reason.
	lingerTimeout = time.Second
)

// Options are the settings of a Carrier.
type Options struct {
	// Accept serves one stream of SeataService.sendRequest, and returns when the stream has ended. Each call runs on a
	// new goroutine.
	Accept func(stream net.Conn)
	// MaxStreams limits the number of concurrent streams on one connection. The default is 100.
	MaxStreams int
	// Idle closes a connection that has had no open stream for this long. Zero disables the timeout.
	Idle time.Duration
}

// Carrier is the server side of one HTTP/2 connection and its gRPC streams. Serve reads the client's frames. Outgoing
// frames are queued in a buffer, which a writer goroutine sends.
type Carrier struct {
	netConn    net.Conn
	options    Options
	goroutines sync.WaitGroup // counts the goroutines that run Accept, and the writer

	framer *http2.Framer // only Serve's goroutine reads frames; writing frames requires mu

	// mu guards the fields below, and the state of all streams.
	mu            sync.Mutex
	changed       sync.Cond // broadcast when any guarded state changes
	err           error     // the reason why the connection has ended
	goAwayQueued  bool      // GOAWAY has been queued
	streams       map[uint32]*stream
	lastStreamID  uint32 // the id of the client's newest stream
	activeStreams int    // calls of Accept that have not returned

	out                 bytes.Buffer // the bytes waiting for the writer
	queued, sent        uint64       // total bytes ever added to out, and written from it
	controlBytes        uint64       // bytes of control responses in out; see maxControlBytes
	headerEncoder       *hpack.Encoder
	headerBlock         bytes.Buffer // the buffer that the HPACK encoder writes to
	window              int64        // the connection's send window
	initialWindow       int64        // the send window of a new stream
	pendingWindowUpdate uint32       // bytes received since the last WINDOW_UPDATE
	maxDataFrame        int          // the size limit of an outgoing DATA frame
}

// NewCarrier returns a Carrier for nc, whose next bytes must be the HTTP/2 client preface. Call Serve to run it.
func NewCarrier(nc net.Conn, o Options) *Carrier {
	if o.MaxStreams <= 0 {
		o.MaxStreams = 100
	}
	c := &Carrier{
		netConn: nc, options: o, streams: make(map[uint32]*stream),
		window: defaultWindow, initialWindow: defaultWindow, maxDataFrame: defaultFrameSize,
	}
	c.changed.L = &c.mu
	c.headerEncoder = hpack.NewEncoder(&c.headerBlock)
	c.framer = http2.NewFramer(&c.out, bufio.NewReader(nc))
	c.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil) // HTTP/2's initial size of the header table
	c.framer.MaxHeaderListSize = maxHeaderBytes
	c.framer.SetMaxReadFrameSize(defaultFrameSize)
	return c
}

// Errors that end a connection.
var (
	errPreface  = errors.New("the preface of HTTP/2 is wrong")
	errIdle     = errors.New("no channel was open for too long")
	errFlood    = errors.New("the client sends pings or settings and does not read the answers")
	errGoneAway = errors.New("the connection was left")
)

// Serve serves the connection until it ends. It returns io.EOF if the client has disconnected, nil after Close or the
// idle timeout, and otherwise the error that ended the connection. All streams have ended when Serve returns.
func (c *Carrier) Serve() error {
	err := c.handshakeAndRead()
	err = c.closeReason(err)

	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	err = c.err
	for _, s := range c.streams {
		s.endInput(err)
	}
	c.changed.Broadcast()
	c.mu.Unlock()

	// Unblock the writer if the client is not reading.
	_ = c.netConn.SetDeadline(time.Now().Add(lingerTimeout))
	c.goroutines.Wait()
	// The connection is being discarded, so an error from closing it is of no use.
	_ = c.netConn.Close()
	if errors.Is(err, errIdle) || errors.Is(err, errGoneAway) {
		return nil
	}
	return err
}

// handshakeAndRead performs the handshake, and then reads frames until an error occurs. It starts the writer even if
// the handshake fails, so that a GOAWAY frame can still be sent.
func (c *Carrier) handshakeAndRead() error {
	err := c.handshake()
	// The writer must start after the handshake. When it hangs up it also reads from the connection, and could consume
	// the client's preface.
	c.goroutines.Go(c.write)
	if err != nil {
		return err
	}
	return c.read()
}

// Close sends GOAWAY to the client and ends the connection. It does not block. Close the streams first, so that each
// stream gets a status with the reason.
func (c *Carrier) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.goAway(http2.ErrCodeNo, "the coordinator is shutting down")
}

// goAway queues a GOAWAY frame, after which the writer closes the connection. The caller must hold c.mu.
func (c *Carrier) goAway(errCode http2.ErrCode, text string) {
	if c.isEnding() {
		return
	}
	c.goAwayQueued = true
	c.queueFrames(func() error { return c.framer.WriteGoAway(c.lastStreamID, errCode, []byte(text)) })
	// The writer closes the sending side. This deadline limits the wait for the client to close its side.
	_ = c.netConn.SetReadDeadline(time.Now().Add(lingerTimeout))
}

// isEnding reports whether the connection has failed or a GOAWAY frame has been queued. The caller must hold c.mu.
func (c *Carrier) isEnding() bool { return c.err != nil || c.goAwayQueued }

// queueFrames calls writeFrames to append HTTP/2 frames to the output buffer, and wakes the writer. Writing to the
// buffer can fail only for an invalid frame, which this package does not create. The caller must hold c.mu.
func (c *Carrier) queueFrames(writeFrames func() error) {
	before := c.out.Len()
	if err := writeFrames(); err != nil && c.err == nil {
		c.err = fmt.Errorf("write HTTP/2: %w", err)
	}
	c.queued += uint64(c.out.Len() - before)
	c.changed.Broadcast()
}

// queueControlFrames is like queueFrames, for frames that respond to a frame from the client. It counts their size
// towards maxControlBytes.
func (c *Carrier) queueControlFrames(writeFrames func() error) {
	before := c.queued
	c.queueFrames(writeFrames)
	c.controlBytes += c.queued - before
	if c.controlBytes > maxControlBytes && c.err == nil {
		c.err = errFlood
	}
}

// write runs the writer goroutine.
func (c *Carrier) write() {
	var b []byte
	for {
		c.mu.Lock()
		for c.out.Len() == 0 && !c.isEnding() {
			c.changed.Wait()
		}
		b = append(b[:0], c.out.Bytes()...)
		c.out.Reset()
		c.controlBytes = 0
		ended := c.isEnding()
		c.mu.Unlock()

		if len(b) > 0 {
			_, err := c.netConn.Write(b)
			c.mu.Lock()
			if err != nil && c.err == nil {
				c.err = fmt.Errorf("write: %w", err)
			}
			ended = ended || err != nil
			c.sent += uint64(len(b))
			c.changed.Broadcast()
			c.mu.Unlock()
		}
		if ended {
			c.hangUp()
			return
		}
	}
}

// hangUp closes the connection. After a GOAWAY, it first closes only the sending side and drains the input. Closing a
// socket with unread input would reset the connection, and the client might then never read the GOAWAY.
func (c *Carrier) hangUp() {
	c.mu.Lock()
	goAwayQueued := c.goAwayQueued
	c.mu.Unlock()
	halfCloser, ok := c.netConn.(interface{ CloseWrite() error })
	if ok && goAwayQueued {
		if err := halfCloser.CloseWrite(); err == nil {
			_, _ = io.Copy(io.Discard, c.netConn) // until the deadline that goAway has set
		}
	}
	_ = c.netConn.Close()
}

// read handles the client's frames until the connection ends.
func (c *Carrier) read() error {
	for {
		f, err := c.framer.ReadFrame()
		var streamErr http2.StreamError
		switch {
		case errors.As(err, &streamErr):
			c.resetStream(streamErr.StreamID, streamErr.Code)
			continue
		case err != nil:
			return err
		}
		if err := c.handleFrame(f); err != nil {
			return err
		}
	}
}

// handshake reads the preface and sends the settings.
func (c *Carrier) handshake() error {
	c.mu.Lock()
	c.updateIdleDeadline()
	c.mu.Unlock()
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(c.netConn, preface); err != nil {
		return err
	}
	if string(preface) != http2.ClientPreface {
		return errPreface
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueFrames(func() error {
		return c.framer.WriteSettings(
			http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: uint32(c.options.MaxStreams)},
			http2.Setting{ID: http2.SettingInitialWindowSize, Val: streamWindow},
			http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: maxHeaderBytes},
		)
	})
	// SETTINGS cannot change the window of the whole connection (stream 0), so raise
	// it to connWindow with an update.
	c.queueFrames(func() error { return c.framer.WriteWindowUpdate(0, connWindow-defaultWindow) })
	return nil
}

// closeReason returns the reason why the connection ends, given the error that stopped the reader. For a protocol error or
// the idle timeout, it also sends the reason to the client in a GOAWAY frame.
func (c *Carrier) closeReason(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var connErr http2.ConnectionError
	switch {
	case c.err != nil:
		return c.err
	case c.goAwayQueued:
		return errGoneAway
	case errors.As(err, &connErr):
		c.goAway(http2.ErrCode(connErr), err.Error())
		return fmt.Errorf("HTTP/2: %w", err)
	case errors.Is(err, http2.ErrFrameTooLarge):
		c.goAway(http2.ErrCodeFrameSize, err.Error())
		return fmt.Errorf("HTTP/2: %w", err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.goAway(http2.ErrCodeNo, errIdle.Error())
		return fmt.Errorf("%w: %v", errIdle, c.options.Idle)
	}
	return err
}

// handleFrame handles one HTTP/2 frame from the client. An error ends the connection.
func (c *Carrier) handleFrame(f http2.Frame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch f := f.(type) {
	case *http2.MetaHeadersFrame:
		return c.handleHeaders(f)
	case *http2.DataFrame:
		return c.handleData(f)
	case *http2.SettingsFrame:
		return c.handleSettings(f)
	case *http2.WindowUpdateFrame:
		return c.handleWindowUpdate(f)
	case *http2.PingFrame:
		if !f.IsAck() {
			c.queueControlFrames(func() error { return c.framer.WritePing(true /* ack */, f.Data) })
		}
	case *http2.RSTStreamFrame:
		if s := c.streams[f.StreamID]; s != nil {
			s.wasReset = true
			s.endInput(fmt.Errorf("%w: the client cancelled the call (%v)", io.EOF, f.ErrCode))
		}
	case *http2.PushPromiseFrame:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	return c.err
}

// handleSettings applies and acknowledges the client's SETTINGS frame. The caller must hold c.mu.
func (c *Carrier) handleSettings(f *http2.SettingsFrame) error {
	if f.IsAck() {
		return nil
	}
	err := f.ForeachSetting(func(s http2.Setting) error {
		if err := s.Valid(); err != nil {
			return err
		}
		switch s.ID {
		case http2.SettingInitialWindowSize:
			delta := int64(s.Val) - c.initialWindow
			c.initialWindow = int64(s.Val)
			for _, open := range c.streams {
				open.window += delta
			}
		case http2.SettingMaxFrameSize:
			c.maxDataFrame = min(int(s.Val), maxOutgoingFrameSize)
		case http2.SettingHeaderTableSize:
			c.headerEncoder.SetMaxDynamicTableSizeLimit(s.Val)
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.queueControlFrames(c.framer.WriteSettingsAck)
	return c.err
}

// maxWindow is the largest flow-control window that HTTP/2 allows.
const maxWindow = 1<<31 - 1

// handleWindowUpdate enlarges a flow-control window.
func (c *Carrier) handleWindowUpdate(f *http2.WindowUpdateFrame) error {
	if f.StreamID == 0 { // the id 0 means the whole connection
		c.window += int64(f.Increment)
		if c.window > maxWindow {
			return http2.ConnectionError(http2.ErrCodeFlowControl)
		}
	} else if s := c.streams[f.StreamID]; s != nil {
		s.window += int64(f.Increment)
		if s.window > maxWindow {
			c.resetStreamLocked(f.StreamID, http2.ErrCodeFlowControl)
		}
	}
	c.changed.Broadcast()
	return nil
}

// handleData passes a DATA frame to its stream, and replenishes the connection's receive window. The caller must hold c.mu.
func (c *Carrier) handleData(f *http2.DataFrame) error {
	c.pendingWindowUpdate += f.Header().Length
	if c.pendingWindowUpdate >= connWindow/4 {
		increment := c.pendingWindowUpdate
		c.pendingWindowUpdate = 0
		c.queueFrames(func() error { return c.framer.WriteWindowUpdate(0, increment) })
	}
	s := c.streams[f.StreamID]
	if s == nil {
		if f.StreamID > c.lastStreamID {
			return http2.ConnectionError(http2.ErrCodeProtocol)
		}
		return c.err // a late frame of a stream that has already ended
	}
	s.receive(f.Data(), int(f.Header().Length))
	if f.StreamEnded() {
		s.endOfStream()
	}
	return c.err
}

// resetStream ends a stream with RST_STREAM, because the client has violated the protocol on that stream.
func (c *Carrier) resetStream(id uint32, errCode http2.ErrCode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastStreamID = max(c.lastStreamID, id)
	c.resetStreamLocked(id, errCode)
}

func (c *Carrier) resetStreamLocked(id uint32, errCode http2.ErrCode) {
	c.queueControlFrames(func() error { return c.framer.WriteRSTStream(id, errCode) })
	if s := c.streams[id]; s != nil {
		s.wasReset = true
		s.endInput(fmt.Errorf("HTTP/2: %v", errCode))
	}
}

// updateIdleDeadline starts the idle timeout if no stream is being served, and cancels it otherwise. The caller must hold c.mu.
func (c *Carrier) updateIdleDeadline() {
	if c.goAwayQueued || c.options.Idle <= 0 {
		return
	}
	var deadline time.Time
	if c.activeStreams == 0 {
		deadline = time.Now().Add(c.options.Idle)
	}
	// Setting a deadline fails only on a closed connection. The zero time cancels the deadline.
	_ = c.netConn.SetReadDeadline(deadline)
}

// maxMessageBytes is the size limit of a gRPC message, in bytes. It is slightly above the limit of a Seata frame, to allow
// for the overhead of GrpcMessageProto.
const maxMessageBytes = frame.MaxLen + 64<<10
