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
	// defaultWindow and defaultFrame are HTTP/2's initial window size and maximum frame size.
	defaultWindow = 1<<16 - 1
	defaultFrame  = 1 << 14
	// largestFrame limits the size of an outgoing DATA frame, even if the client accepts larger frames.
	largestFrame = 1 << 20
	// maxHeaders is the size limit of a call's headers, in bytes.
	maxHeaders = 16 << 10
	// maxControl limits the queued bytes of responses to control frames, such as pings and settings. A client that
	// exceeds it keeps sending such frames without reading the responses, and is disconnected.
	maxControl = 1 << 20
	// lingering is how long a closing connection stays open, so that the client can read the reason.
	lingering = time.Second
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
	nc      net.Conn
	o       Options
	serving sync.WaitGroup // counts the goroutines that run Accept, and the writer

	framer *http2.Framer // only Serve's goroutine reads frames; writing frames requires mu

	// mu guards the fields below, and the state of all streams.
	mu      sync.Mutex
	changed sync.Cond // broadcast when any guarded state changes
	err     error     // the reason why the connection has ended
	leaving bool      // GOAWAY has been queued
	streams map[uint32]*stream
	lastID  uint32 // the id of the client's newest stream
	served  int    // calls of Accept that have not returned

	out           bytes.Buffer // the bytes waiting for the writer
	queued, sent  uint64       // total bytes ever added to out, and written from it
	control       uint64       // bytes of control responses in out; see maxControl
	headers       *hpack.Encoder
	block         bytes.Buffer // the buffer that the HPACK encoder writes to
	window        int64        // the connection's send window
	initialWindow int64        // the send window of a new stream
	owed          uint32       // bytes received since the last WINDOW_UPDATE
	frameMax      int          // the size limit of an outgoing DATA frame
}

// NewCarrier returns a Carrier for nc, whose next bytes must be the HTTP/2 client preface. Call Serve to run it.
func NewCarrier(nc net.Conn, o Options) *Carrier {
	if o.MaxStreams <= 0 {
		o.MaxStreams = 100
	}
	c := &Carrier{
		nc: nc, o: o, streams: make(map[uint32]*stream),
		window: defaultWindow, initialWindow: defaultWindow, frameMax: defaultFrame,
	}
	c.changed.L = &c.mu
	c.headers = hpack.NewEncoder(&c.block)
	c.framer = http2.NewFramer(&c.out, bufio.NewReader(nc))
	c.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil) // HTTP/2's initial size of the header table
	c.framer.MaxHeaderListSize = maxHeaders
	c.framer.SetMaxReadFrameSize(defaultFrame)
	return c
}

// Errors that end a connection.
var (
	errPreface = errors.New("the preface of HTTP/2 is wrong")
	errIdle    = errors.New("no channel was open for too long")
	errFlood   = errors.New("the client sends pings or settings and does not read the answers")
	errLeft    = errors.New("the connection was left")
)

// Serve serves the connection until it ends. It returns io.EOF if the client has disconnected, nil after Close or the
// idle timeout, and otherwise the error that ended the connection. All streams have ended when Serve returns.
func (c *Carrier) Serve() error {
	err := c.handshakeAndRead()
	err = c.ended(err)

	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	err = c.err
	for _, s := range c.streams {
		s.end(err)
	}
	c.changed.Broadcast()
	c.mu.Unlock()

	// Unblock the writer if the client is not reading.
	_ = c.nc.SetDeadline(time.Now().Add(lingering))
	c.serving.Wait()
	// The connection is being discarded, so an error from closing it is of no use.
	_ = c.nc.Close()
	if errors.Is(err, errIdle) || errors.Is(err, errLeft) {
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
	c.serving.Go(c.write)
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
func (c *Carrier) goAway(why http2.ErrCode, text string) {
	if c.isEnding() {
		return
	}
	c.leaving = true
	c.put(func() error { return c.framer.WriteGoAway(c.lastID, why, []byte(text)) })
	// The writer closes the sending side. This deadline limits the wait for the client to close its side.
	_ = c.nc.SetReadDeadline(time.Now().Add(lingering))
}

// isEnding reports whether the connection has failed or a GOAWAY frame has been queued. The caller must hold c.mu.
func (c *Carrier) isEnding() bool { return c.err != nil || c.leaving }

// queueFrames calls writeFrames to append HTTP/2 frames to the output buffer, and wakes the writer. Writing to the
// buffer can fail only for an invalid frame, which this package does not create. The caller must hold c.mu.
func (c *Carrier) put(frames func() error) {
	before := c.out.Len()
	if err := frames(); err != nil && c.err == nil {
		c.err = fmt.Errorf("write HTTP/2: %w", err)
	}
	c.queued += uint64(c.out.Len() - before)
	c.changed.Broadcast()
}

// queueControlFrames is like queueFrames, for frames that respond to a frame from the client. It counts their size
// towards maxControl.
func (c *Carrier) putControl(frames func() error) {
	before := c.queued
	c.put(frames)
	c.control += c.queued - before
	if c.control > maxControl && c.err == nil {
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
		c.control = 0
		ended := c.isEnding()
		c.mu.Unlock()

		if len(b) > 0 {
			_, err := c.nc.Write(b)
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
	leaving := c.leaving
	c.mu.Unlock()
	half, ok := c.nc.(interface{ CloseWrite() error })
	if ok && leaving {
		if err := half.CloseWrite(); err == nil {
			_, _ = io.Copy(io.Discard, c.nc) // until the deadline that goAway has set
		}
	}
	_ = c.nc.Close()
}

// read handles the client's frames until the connection ends.
func (c *Carrier) read() error {
	for {
		f, err := c.framer.ReadFrame()
		var ofStream http2.StreamError
		switch {
		case errors.As(err, &ofStream):
			c.reset(ofStream.StreamID, ofStream.Code)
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
	c.watchIdle()
	c.mu.Unlock()
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(c.nc, preface); err != nil {
		return err
	}
	if string(preface) != http2.ClientPreface {
		return errPreface
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(func() error {
		return c.framer.WriteSettings(
			http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: uint32(c.o.MaxStreams)},
			http2.Setting{ID: http2.SettingInitialWindowSize, Val: streamWindow},
			http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: maxHeaders},
		)
	})
	c.put(func() error { return c.framer.WriteWindowUpdate(0, connWindow-defaultWindow) })
	return nil
}

// ended returns the reason why the connection ends, given the error that stopped the reader. For a protocol error or
// the idle timeout, it also sends the reason to the client in a GOAWAY frame.
func (c *Carrier) ended(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var ofConn http2.ConnectionError
	switch {
	case c.err != nil:
		return c.err
	case c.leaving:
		return errLeft
	case errors.As(err, &ofConn):
		c.goAway(http2.ErrCode(ofConn), err.Error())
		return fmt.Errorf("HTTP/2: %w", err)
	case errors.Is(err, http2.ErrFrameTooLarge):
		c.goAway(http2.ErrCodeFrameSize, err.Error())
		return fmt.Errorf("HTTP/2: %w", err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.goAway(http2.ErrCodeNo, errIdle.Error())
		return fmt.Errorf("%w: %v", errIdle, c.o.Idle)
	}
	return err
}

// handleFrame handles one HTTP/2 frame from the client. An error ends the connection.
func (c *Carrier) handleFrame(f http2.Frame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch f := f.(type) {
	case *http2.MetaHeadersFrame:
		return c.call(f)
	case *http2.DataFrame:
		return c.data(f)
	case *http2.SettingsFrame:
		return c.settings(f)
	case *http2.WindowUpdateFrame:
		return c.updateWindow(f)
	case *http2.PingFrame:
		if !f.IsAck() {
			c.putControl(func() error { return c.framer.WritePing(true, f.Data) })
		}
	case *http2.RSTStreamFrame:
		if s := c.streams[f.StreamID]; s != nil {
			s.reset = true
			s.end(fmt.Errorf("%w: the client cancelled the call (%v)", io.EOF, f.ErrCode))
		}
	case *http2.PushPromiseFrame:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	return c.err
}

// settings applies and acknowledges the client's SETTINGS frame. The caller must hold c.mu.
func (c *Carrier) settings(f *http2.SettingsFrame) error {
	if f.IsAck() {
		return nil
	}
	err := f.ForeachSetting(func(s http2.Setting) error {
		if err := s.Valid(); err != nil {
			return err
		}
		switch s.ID {
		case http2.SettingInitialWindowSize:
			grown := int64(s.Val) - c.initialWindow
			c.initialWindow = int64(s.Val)
			for _, open := range c.streams {
				open.window += grown
			}
		case http2.SettingMaxFrameSize:
			c.frameMax = min(int(s.Val), largestFrame)
		case http2.SettingHeaderTableSize:
			c.headers.SetMaxDynamicTableSizeLimit(s.Val)
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.putControl(c.framer.WriteSettingsAck)
	return c.err
}

// maxWindow is the largest flow-control window that HTTP/2 allows.
const maxWindow = 1<<31 - 1

// updateWindow enlarges a flow-control window.
func (c *Carrier) updateWindow(f *http2.WindowUpdateFrame) error {
	if f.StreamID == 0 { // the id 0 means the whole connection
		c.window += int64(f.Increment)
		if c.window > maxWindow {
			return http2.ConnectionError(http2.ErrCodeFlowControl)
		}
	} else if s := c.streams[f.StreamID]; s != nil {
		s.window += int64(f.Increment)
		if s.window > maxWindow {
			c.resetLocked(f.StreamID, http2.ErrCodeFlowControl)
		}
	}
	c.changed.Broadcast()
	return nil
}

// data passes a DATA frame to its stream, and replenishes the connection's receive window. The caller must hold c.mu.
func (c *Carrier) data(f *http2.DataFrame) error {
	c.owed += f.Header().Length
	if c.owed >= connWindow/4 {
		owed := c.owed
		c.owed = 0
		c.put(func() error { return c.framer.WriteWindowUpdate(0, owed) })
	}
	s := c.streams[f.StreamID]
	if s == nil {
		if f.StreamID > c.lastID {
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

// reset ends a stream with RST_STREAM, because the client has violated the protocol on that stream.
func (c *Carrier) reset(id uint32, why http2.ErrCode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID = max(c.lastID, id)
	c.resetLocked(id, why)
}

func (c *Carrier) resetLocked(id uint32, why http2.ErrCode) {
	c.putControl(func() error { return c.framer.WriteRSTStream(id, why) })
	if s := c.streams[id]; s != nil {
		s.reset = true
		s.end(fmt.Errorf("HTTP/2: %v", why))
	}
}

// watchIdle starts the idle timeout if no stream is being served, and cancels it otherwise. The caller must hold c.mu.
func (c *Carrier) watchIdle() {
	if c.leaving || c.o.Idle <= 0 {
		return
	}
	var until time.Time
	if c.served == 0 {
		until = time.Now().Add(c.o.Idle)
	}
	// Setting a deadline fails only on a closed connection. The zero time cancels the deadline.
	_ = c.nc.SetReadDeadline(until)
}

// maxMessage is the size limit of a gRPC message, in bytes. It is slightly above the limit of a Seata frame, to allow
// for the overhead of GrpcMessageProto.
const maxMessage = frame.MaxLen + 64<<10
